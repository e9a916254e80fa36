// Compares two texts line by line. The algorithm is quadratic, so its input is limited.

// Unchanged lines shown before and after a change.
const CONTEXT = 2;
// With more pairs of lines to compare, everything between the first and the last change is shown as replaced.
const PAIRS_MAX = 250_000;

const marked = (kind, lines) => lines.map((text) => ({ kind, text }));

// By the longest common subsequence.
function compare(before, after) {
  if (before.length * after.length > PAIRS_MAX) return [...marked("removed", before), ...marked("added", after)];
  const common = Array.from({ length: before.length + 1 }, () => new Uint16Array(after.length + 1));
  for (let i = before.length - 1; i >= 0; i -= 1) {
    for (let j = after.length - 1; j >= 0; j -= 1) {
      common[i][j] = before[i] === after[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }
  const lines = [];
  let [i, j] = [0, 0];
  while (i < before.length && j < after.length) {
    if (before[i] === after[j]) { lines.push({ kind: "same", text: before[i] }); i += 1; j += 1; }
    else if (common[i + 1][j] >= common[i][j + 1]) { lines.push({ kind: "removed", text: before[i] }); i += 1; }
    else { lines.push({ kind: "added", text: after[j] }); j += 1; }
  }
  return [...lines, ...marked("removed", before.slice(i)), ...marked("added", after.slice(j))];
}

// Replaces each run of unchanged lines that is far from a change with one line that counts them.
function fold(lines) {
  const folded = [];
  lines.forEach((line, at) => {
    if (lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some(({ kind }) => kind !== "same")) folded.push(line);
    else if (folded.at(-1)?.kind === "skipped") folded.at(-1).count += 1;
    else folded.push({ kind: "skipped", count: 1 });
  });
  return folded;
}

// A list of {kind: "same" | "removed" | "added", text} and {kind: "skipped", count}.
export function diff(beforeText, afterText) {
  const [before, after] = [beforeText, afterText].map((text) => text.split("\n"));
  const shorter = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  while (head < shorter && before[head] === after[head]) head += 1;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail += 1;
  const middle = (lines) => lines.slice(head, lines.length - tail);
  return fold([...marked("same", before.slice(0, head)), ...compare(middle(before), middle(after)), ...marked("same", before.slice(before.length - tail))]);
}
