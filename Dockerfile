# `atoll serve`, or any other `atoll` command: docker build -t atoll . && docker run --rm atoll version
# docs/containers.md says how to run it.

FROM python:3.15-slim-bookworm AS build
WORKDIR /src
COPY requirements.txt requirements-media.txt ./
RUN python -m venv /opt/atoll \
    && /opt/atoll/bin/pip install --no-cache-dir --disable-pip-version-check --require-hashes --requirement requirements.txt
# The decoders for previews of HEIC and videos contain code under the GPL.
ARG MEDIA=false
RUN [ "$MEDIA" != true ] \
    || /opt/atoll/bin/pip install --no-cache-dir --disable-pip-version-check --require-hashes --requirement requirements-media.txt
COPY pyproject.toml README.md LICENSE ./
COPY atoll/ atoll/
COPY ring/ ring/
COPY gossip/ gossip/
COPY peer/ peer/
COPY tui/ tui/
COPY tools/ tools/
RUN /opt/atoll/bin/pip install --no-cache-dir --disable-pip-version-check --no-deps --no-build-isolation .
# Probes, compose.yaml and the Helm chart run `python -m tools.container.NAME`.
RUN echo atoll/_server >"$(/opt/atoll/bin/python -c 'import site; print(site.getsitepackages()[0])')/atoll-server.pth"

FROM python:3.15-slim-bookworm
# A fixed number, so that volumes keep their owner from one image to the next. The directories are what fresh volumes are
# mounted on: they take their owner and mode from here.
RUN groupadd --system --gid 10001 atoll \
    && useradd --system --uid 10001 --gid atoll --no-create-home --home-dir /nonexistent --shell /usr/sbin/nologin atoll \
    && install --directory --owner=atoll --group=atoll --mode=0700 /var/lib/atoll /secrets
# The base image has no bytecode, so each health check would compile its part of the standard library anew.
RUN python -m compileall -q -x site-packages "$(python -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')"
COPY --from=build /opt/atoll /opt/atoll
# No ATOLL_HOST: it would override what a volume remembers. ATOLL_IN_CONTAINER makes only a new store listen on all addresses.
ENV PATH=/opt/atoll/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    PYTHONDONTWRITEBYTECODE=1 \
    ATOLL_IN_CONTAINER=1 \
    ATOLL_DATA=/var/lib/atoll \
    ATOLL_ENDPOINT=http://127.0.0.1:7401
USER 10001:10001
EXPOSE 7400/tcp 7401/tcp 7402/tcp 7402/udp
HEALTHCHECK --interval=10s --timeout=10s --start-period=60s --retries=9 CMD ["python", "-m", "tools.container.healthy"]
# The process is PID 1 itself: it handles SIGTERM, and waits for its children.
STOPSIGNAL SIGTERM
ENTRYPOINT ["atoll"]
CMD ["serve"]
