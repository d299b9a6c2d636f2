"""Plan, announce, save and deliver a change, for a command or for its Python function."""

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from imagegen.base.callbacks import do_nothing
from imagegen.client.client import CallerFactory, create_caller
from imagegen.rollout.plan import ChangePlan
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options
from imagegen.session.session import Session, open_session


class Deployer:
    """Delivers a change as scripts, which the operator runs. `Rollout` runs them over SSH."""

    over_ssh = False

    def __init__(
        self, loaded: LoadedSpec, options: Options, who: CallerFactory = create_caller
    ) -> None:
        self.loaded, self.options, self.who = loaded, options, who

    def deploy[Plan](
        self,
        make_plan: Callable[[Session], tuple[Plan, ChangePlan]],
        announce: Callable[[Plan], object] = do_nothing,
        saved: Callable[[Plan], object] = do_nothing,
    ) -> Plan:
        """Make a change. ``make_plan`` returns what it reports, and the change itself."""
        with ExitStack() as lock:
            session = lock.enter_context(open_session(self.loaded, self.options))
            plan, change = make_plan(session)
            if self.over_ssh:
                lock.close()  # other commands must work while the operator is asked
            announce(plan)
            self._save_and_deliver(session, change, partial(saved, plan))
        return plan

    def _save_and_deliver(
        self, session: Session, change: ChangePlan, saved: Callable[[], object]
    ) -> None:
        change.commit(session)  # a dry run only checks the output
        if not self.options.dry_run:
            saved()
