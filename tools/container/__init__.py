"""What the image, compose.yaml and the Helm chart run beside `atoll serve`, each as `python -m tools.container.NAME`.

ask       one question to the container's own API
healthy   the image's health check
serving   the health check of compose.yaml
may_stop  holds back the stop of a pod while it would cost a majority
keys      makes the keys that the containers of compose.yaml share
"""
