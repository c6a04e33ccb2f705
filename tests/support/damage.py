"""Mistakes that people make when they edit a section file."""


def damaged(text):
    """Yield the text with one mistake each, for every line."""
    lines = text.splitlines(keepends=True)
    for index, line in enumerate(lines):
        key, value = line.split()
        word = key.rstrip(":")
        typos = {word[:at] + word[at + 1 :] for at in range(len(word))}
        typos |= {word[:at] + word[at + 1] + word[at] + word[at + 2 :] for at in range(len(word) - 1)}
        for variant in (
            *(line.replace(word, typo, 1) for typo in sorted(typos)),
            *(f"\n{line}", f"\n# note\n{line}", line.lstrip(), f"\n{line.lstrip()}", f"\n{word}: {value}\n"),
            *(line.replace(":", "", 1), line.replace(",", ",\n\t"), line.replace(",", "\n\n\t")),
            line.replace(",", "\n" + line.partition(" ")[0] + " "),
        ):
            yield "".join([*lines[:index], variant, *lines[index + 1 :]])
    yield f"{text}\n{text.replace('=12', '=1')}"
