"""The image's health check: exit code 0 if the API answers, and `--apply` and `--buckets` are done.

It does not ask for readiness: some orchestrators kill an unhealthy container, and a lost majority or a full disk is no
reason for that.
"""

from tools.container.ask import ask


def main() -> int:
    answer = ask("/ready")
    if answer is None:
        print("no answer at ATOLL_ENDPOINT")
        return 1
    reasons = answer.get("reasons", ())
    print("; ".join(reasons) or "answers")
    return 1 if answer.get("starting") and any(one.startswith("--apply") for one in reasons) else 0


if __name__ == "__main__":
    raise SystemExit(main())
