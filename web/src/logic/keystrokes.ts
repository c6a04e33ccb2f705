/* Text as key presses on a US keyboard: a VM's display takes keys, and has no clipboard without help from the guest. */

export interface Keystroke {
  keysym: number;
  /** The physical key, as in `KeyboardEvent.code`. */
  code: string;
  shift: boolean;
}

/** About 80 seconds of typing. */
export const MAX_TYPED = 2000;

const PUNCTUATION = { Backquote: "`~", Minus: "-_", Equal: "=+", BracketLeft: "[{", BracketRight: "]}", Backslash: "\\|", Semicolon: ";:", Quote: "'\"", Comma: ",<", Period: ".>", Slash: "/?", Space: " " };
const KEYS = new Map<string, Keystroke>([
  ["\n", { keysym: 0xff0d, code: "Enter", shift: false }],
  ["\t", { keysym: 0xff09, code: "Tab", shift: false }],
]);
for (const [code, characters] of [
  ...Object.entries(PUNCTUATION),
  ...Array.from(")!@#$%^&*(", (shifted, digit) => [`Digit${digit}`, `${digit}${shifted}`] as const),
  ...Array.from("ABCDEFGHIJKLMNOPQRSTUVWXYZ", (letter) => [`Key${letter}`, letter.toLowerCase() + letter] as const),
]) {
  Array.from(characters).forEach((character, index) => KEYS.set(character, { keysym: character.charCodeAt(0), code, shift: index === 1 }));
}

/** Why the text cannot be typed. A command with a character missing could do harm, so none of it is typed then. */
export function typingProblem(text: string): string | undefined {
  const characters = charactersOf(text);
  if (characters.length > MAX_TYPED) return `At most ${MAX_TYPED} characters can be typed; this text has ${characters.length}.`;
  const missing = characters.find((character) => !KEYS.has(character));
  if (missing === undefined) return undefined;
  const point = (missing.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, "0");
  return `A US keyboard has no key for "${missing}" (U+${point}).`;
}

/** The keys for a text without a `typingProblem`. */
export function keystrokes(text: string): Keystroke[] {
  return charactersOf(text).flatMap((character) => KEYS.get(character) ?? []);
}

function charactersOf(text: string): string[] {
  return Array.from(text.replace(/^\uFEFF/, "").replaceAll(/\r\n?/g, "\n"));
}
