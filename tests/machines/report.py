"""Report the results of scenarios, as text and as JSON."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any


@dataclass(frozen=True)
class Trial:
    """The result of one scenario."""

    scenario: str
    passed: bool
    seconds: float
    saw: str
    """A summary, or the reason of its failure."""
    ran: Sequence[str] = ()
    """What its members ran when they were a whole cluster; more than one after an upgrade."""
    first_boots: Sequence[Mapping[str, Any]] = ()

    def as_json(self) -> str:
        """Format the result as JSON, with the steps of each first boot."""
        return json.dumps(asdict(self), indent=2) + "\n"


def format_table(trials: Sequence[Trial]) -> Iterator[str]:
    """Yield the lines for a terminal."""
    width = max(len(trial.scenario) for trial in trials)
    for trial in trials:
        verdict, saw = "passed" if trial.passed else "FAILED", trial.saw.partition("\n")[0]
        yield f"{verdict} {trial.scenario:<{width}} {trial.seconds:>5.0f} s  {saw}"
        for boot in trial.first_boots:
            yield (
                f"  {boot['member']}: cloud-init done after {boot['cloud_init_done']} s,"
                f" healthy after {boot['healthy']} s"
            )
    for software in sorted({ran for trial in trials for ran in trial.ran}):
        yield f"ran {software}"
