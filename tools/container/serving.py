"""The health check of compose.yaml: exit code 0 if the machine serves clients, be it only reads and deletions."""

from tools.container.ask import ask

if __name__ == "__main__":
    answer = ask("/ready?reads=true") or {}
    print("; ".join(answer.get("reasons", ["no answer at ATOLL_ENDPOINT"])) or "serves")
    raise SystemExit(0 if answer.get("ready") else 1)
