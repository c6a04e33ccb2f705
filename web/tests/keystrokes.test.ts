import { expect, it } from "vitest";

import { keystrokes, MAX_TYPED, typingProblem } from "../src/logic/keystrokes";

it("presses Shift where needed, and Enter once for CRLF", () => {
  expect(keystrokes("\uFEFFaA_\r\n").map(({ code, shift }) => `${shift ? "Shift+" : ""}${code}`)).toEqual(["KeyA", "Shift+KeyA", "Shift+Minus", "Enter"]);
});

it("refuses text that is too long or has a character without a key", () => {
  expect(typingProblem("a".repeat(MAX_TYPED))).toBeUndefined();
  expect(typingProblem("a".repeat(MAX_TYPED + 1))).toContain("At most 2000");
  expect(typingProblem("rm\u00a0x")).toContain("U+00A0");
});
