"""Mistakes that people make when they edit a section file."""

import re

_KEYWORD = re.compile(r"keep-\w+|stopped|ignored|negative|full|shutdown_policy|freeze|watchdog")
"""Words in values. A typo in a name that the admin chooses is just another name."""


def _typos(word):
    swapped = {word[:at] + word[at + 1] + word[at] + word[at + 2 :] for at in range(len(word) - 1)}
    return sorted(swapped | {word[:at] + word[at + 1 :] for at in range(len(word))})


def damaged(text):
    """Yield the text with one mistake each, for every line."""
    lines = text.splitlines(keepends=True)
    for index, line in enumerate(lines):
        key, value = line.split()
        word = key.rstrip(":")
        for variant in (
            *(
                line.replace(each, typo, 1)
                for each in (word, *_KEYWORD.findall(value))
                for typo in _typos(each)
            ),
            *([line.replace(value, f"{value[:-1]}O")] if re.search(r"(^|[=:])\d+$", value) else []),
            *(f"\n{line}", f"\n# note\n{line}", line.lstrip(), f"\n{line.lstrip()}", f"\n{word}: {value}\n"),
            *(line.replace(":", "", 1), line.replace(",", ",\n\t"), line.replace(",", "\n\n\t")),
            line.replace(",", "\n" + line.partition(" ")[0] + " "),
        ):
            yield "".join([*lines[:index], variant, *lines[index + 1 :]])
    yield f"{text}\n{text.replace('=12', '=1')}"
    yield f"{text}\n{lines[0]}"
    yield f"{lines[0]}\n{text}"
