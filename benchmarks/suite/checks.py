"""The checks with which a case makes sure that its work was done."""


class WorkNotDone(Exception):
    """The measured work failed or is incomplete, so its cost means nothing."""


def expect(actual: object, expected: object, subject: str) -> None:
    """Raise `WorkNotDone` if `subject`, such as "the number of rows", is not as expected."""
    if actual != expected:
        raise WorkNotDone(f"{subject}: found {actual!r}, expected {expected!r}")


def expect_at_least(actual: float, minimum: float, subject: str) -> None:
    """Raise `WorkNotDone` if `subject` is below the minimum."""
    if actual < minimum:
        raise WorkNotDone(f"{subject}: found {actual:g}, expected at least {minimum:g}")
