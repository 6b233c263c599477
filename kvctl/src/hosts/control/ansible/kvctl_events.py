"""Tells what Ansible does as one JSON document a line on standard output, for kvctl to draw.

The events hold only names, states, error messages and the paths of data that was not deleted, so nothing secret.
Works with ansible-core 2.14 and newer; the fields with an underscore are those that all of them have.
"""

import json
import sys

from ansible.plugins.callback import CallbackBase

DOCUMENTATION = """
    name: kvctl_events
    type: stdout
    short_description: one JSON document a line, for kvctl
    description: Names, states and words of complaint of each task and host.
"""

# What modules call their words, the most telling first.
WORDS = ("msg", "stderr", "module_stderr", "stdout", "module_stdout")
# Enough to understand a failure; a log's tail has some hundred characters a line.
MOST_CHARACTERS = 4000


def words(result):
    """What a host said when it failed, without what no_log hides."""
    if not isinstance(result, dict) or "censored" in result:
        return "its words are hidden, because they may hold secrets"
    said = []
    for key in WORDS:
        value = result.get(key)
        text = "\n".join(map(str, value)) if isinstance(value, list) else str(value or "")
        if text.strip() and text.strip() not in said:
            said.append(text.strip())
    for item in result.get("results") or []:
        if isinstance(item, dict) and (item.get("failed") or item.get("unreachable")):
            said.append(words(item))
            break
    return "\n".join(said)[:MOST_CHARACTERS]


class CallbackModule(CallbackBase):
    """The only writer to standard output while Ansible runs."""

    CALLBACK_VERSION = 2.0
    CALLBACK_TYPE = "stdout"
    CALLBACK_NAME = "kvctl_events"

    def _tell(self, **event):
        sys.stdout.write(json.dumps(event) + "\n")
        sys.stdout.flush()

    def _result(self, state, result, **more):
        # Names are asked for as strings: some releases give tagged ones.
        self._tell(event="result", host=str(result._host.get_name()), task=str(result._task.get_name()), state=state, **more)

    def v2_playbook_on_play_start(self, play):
        self._tell(event="play", name=str(play.get_name()))

    def v2_runner_on_start(self, host, task):
        self._tell(event="start", host=str(host.get_name()), task=str(task.get_name()))

    def v2_runner_on_ok(self, result):
        self._result("changed" if result._result.get("changed") else "ok", result)
        for path, reason in result._result.get("kvnode_kept_data", {}).items():
            self._tell(event="kept", host=str(result._host.get_name()), path=str(path), reason=str(reason))

    def v2_runner_on_skipped(self, result):
        self._result("skipped", result)

    def v2_runner_on_failed(self, result, ignore_errors=False):
        self._result("ignored" if ignore_errors else "failed", result, words=words(result._result))

    def v2_runner_on_unreachable(self, result):
        self._result("unreachable", result, words=words(result._result))

    def v2_playbook_on_no_hosts_matched(self):
        self._tell(event="nobody")

    def v2_playbook_on_stats(self, stats):
        hosts = {}
        for host in sorted(stats.processed):
            counts = stats.summarize(host)
            hosts[str(host)] = {key: counts[key] for key in ("ok", "changed", "failures", "unreachable", "rescued")}
        self._tell(event="end", hosts=hosts)
