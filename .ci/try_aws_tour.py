"""Makes the start-up file of the shell of `make try-aws`, which prints the next step of the tour before its prompt.

The steps are the commands of docs/aws/try.md. A step is done when the user has run it with the exit code that the page
shows. The user may skip one step. Other commands leave the tour where it is.
"""

import shlex
from dataclasses import dataclass

PROMPT = r"""
PS1='(emulated AWS) $ '
HISTCONTROL= HISTFILE=
tour_at=0

tour_show() {
    if ((tour_at == ${#tour_commands[@]})); then
        printf '\n%s\n' 'That was the tour. `exit` stops everything.'
        return
    fi
    printf '\nStep %d of %d. %s\n' $((tour_at + 1)) ${#tour_commands[@]} "${tour_purposes[tour_at]}"
    printf '  next (the up arrow recalls it):  %s\n' "${tour_commands[tour_at]}"
    history -s -- "${tour_commands[tour_at]}"
    tour_seen=$(history 1)
}

tour_advance() {
    local code=$? entry words step
    entry=$(history 1)
    [[ $entry != "$tour_seen" ]] || return 0
    tour_seen=$entry

    # Drop the entry's number, a comment and repeated spaces.
    read -r -a words <<<"${entry%% #*}"
    for ((step = tour_at; step <= tour_at + 1 && step < ${#tour_commands[@]}; step++)); do
        if [[ ${words[*]:1} == "${tour_commands[step]}" ]] && ((code == tour_codes[step])); then
            tour_at=$((step + 1))
            tour_show
            return
        fi
    done
}

tour_show
PROMPT_COMMAND=tour_advance
"""


@dataclass
class Step:
    command: str
    exit_code: str
    purpose: str


def read_steps(page: str) -> list[Step]:
    """Returns the commands of the code blocks, each with the first sentence of the paragraph above its block."""
    steps = []
    parts = page.split("```")
    for text, block in zip(parts[::2], parts[1::2], strict=False):
        paragraph = " ".join(text.strip().rpartition("\n\n")[2].split())
        purpose = paragraph.partition(". ")[0].removesuffix(".") + "."
        for line in block.splitlines():
            if line.startswith("$ "):
                command, _, exit_code = line.removeprefix("$ ").partition("# exit ")
                steps.append(Step(command.strip(), exit_code or "0", purpose))
    return steps


def start_up_file(page: str, has_nodes: bool) -> str:
    steps = [step for step in read_steps(page) if has_nodes or "rolling-restart" not in step.command]
    arrays = {
        "tour_commands": [step.command for step in steps],
        "tour_codes": [step.exit_code for step in steps],
        "tour_purposes": [step.purpose for step in steps],
    }
    return "".join(f"{name}=({shlex.join(values)})\n" for name, values in arrays.items()) + PROMPT
