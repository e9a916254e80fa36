// Shows the history of one key, newest first: the time, author and diff of each change, and the command that undoes it.

import { decode, decodeFromAddress, encodeForAddress, get, readable } from "./api.js";
import { diff } from "./diff.js";
import { h, show } from "./dom.js";
import { kubeUndoCommand, undoCommand } from "./shell.js";
import { bytes, count, plural } from "./words.js";

const SIGNS = { same: "  ", removed: "- ", added: "+ " };

// A page of the changes of a key, which is given in base64.
export const changesOf = (key, below) => get(`console/history?key=${encodeForAddress(decode(key))}${below === null ? "" : `&below=${below}`}`);

const exists = (change) => Boolean(change) && !change.deleted;
const textOf = (change) => readable(decodeFromAddress(change.value));
const isCut = (change) => change.bytes > decodeFromAddress(change.value).length;

export const actionOf = (change) => change.deleted ? "deleted" : change.version === 1 ? "created" : `version ${count(change.version)}`;

export function authorOf({ author }) {
  if (!author) return "unknown author";
  if (author.cause !== "request") return author.cause;
  const name = author.user || (author.certificate ? `certificate ${author.certificate}` : "anonymous");
  return author.address ? `${name} from ${author.address}` : name;
}

export function timeOf(change) {
  const iso = change.time_ms ? new Date(change.time_ms).toJSON() : null;
  return iso ? h("time", { datetime: iso }, iso.replace(/\.\d+/, "")) : "unknown time";
}

const provenance = (change) => h("p", { class: "provenance faint" }, timeOf(change), " · ", authorOf(change));

const value = (change) => h("pre", { class: "value mono" }, change.bytes === 0 ? "(empty)" : textOf(change) + (isCut(change) ? `… (${bytes(change.bytes)} total)` : ""));

// JSON is usually stored on one line, where a diff by lines shows nothing useful. Only white space is added: parsing would round large numbers.
function indented(text) {
  if (text.includes("\n") || !/^[[{]/.test(text)) return text;
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(Math.max(depth, 0), 16))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"?|\{\}|\[\]|[{}[\],]/g, (token) => {
    if (token === "{" || token === "[") { depth += 1; return token + newline(); }
    if (token === "}" || token === "]") { depth -= 1; return newline() + token; }
    return token === "," ? token + newline() : token;
  });
}

function diffOf(before, after) {
  const line = ({ kind, text, count: skipped }) => h("span", { class: kind }, kind === "skipped" ? `  … ${plural(skipped, "unchanged line")}` : SIGNS[kind] + text);
  return h("pre", { class: "diff mono" }, diff(before, after).map(line));
}

// A Kubernetes object, which the member has rendered as YAML.
function objectChange({ error, full, before, after }) {
  if (error) return h("p", { class: "faint" }, `Not shown: ${error}.`);
  if (after === null) return null;
  const yaml = (text) => h("pre", { class: "value mono" }, text);
  const whole = h("details", {}, h("summary", {}, "Full object"), yaml(full));
  if (before === null) return [yaml(after), whole];
  return [before === after ? h("p", { class: "faint" }, "No change outside the status and the server's metadata.") : diffOf(before.trimEnd(), after.trimEnd()), whole];
}

function difference(previous, change) {
  const isPartial = isCut(previous) || isCut(change);
  const scope = isPartial ? h("p", { class: "faint" }, `Only the beginning is compared; the value has ${bytes(change.bytes)}.`) : null;
  if (previous.value === change.value) return [h("p", { class: "faint" }, isPartial ? "No difference found." : "The value is unchanged."), scope];
  return [diffOf(indented(textOf(previous)), indented(textOf(change))), scope];
}

function undo(key, change, compacted) {
  const revision = change.revision - 1;
  // The state before a compacted change is gone.
  if (revision < compacted) return null;
  const removesKey = !change.deleted && change.version === 1 && change.previous?.revision !== change.revision;
  const name = change.object?.name;
  // Only the API server deletes an object properly.
  if (name && removesKey) return null;
  const command = (name && kubeUndoCommand(name, revision)) ?? undoCommand(decode(key), revision, removesKey);
  const effect = removesKey ? "deletes the key, which did not exist" : `restores the ${name ? "object" : "key"} as it was`;
  return h("details", { class: "undo" }, h("summary", {}, "Undo"), command === null
    ? h("p", { class: "faint" }, `A command line cannot contain this key's zero byte. Undo a prefix of it with --prefix and --to-revision ${revision}.`)
    : [h("pre", { class: "command mono" }, command), h("p", { class: "faint" }, `This command shows a plan that ${effect} at revision ${count(revision)}. Add --yes to apply it.`)]);
}

function entry(key, change, compacted) {
  let content = null;
  if (change.object) content = objectChange(change.object);
  else if (exists(change) && exists(change.previous)) content = [difference(change.previous, change), h("details", {}, h("summary", {}, "Value"), value(change))];
  else if (exists(change)) content = value(change);
  return h("li", { class: change.deleted ? "deleted" : null, "data-revision": change.revision },
    h("strong", {}, `revision ${count(change.revision)}`), h("span", { class: "faint" }, ` · ${actionOf(change)}${change.lease ? ` · lease ${change.lease}` : ""}`),
    provenance(change), content, undo(key, change, compacted));
}

// The text below the oldest change that is left.
function ending(changes, compacted) {
  const oldest = changes.at(-1);
  if (exists(oldest) && oldest.version > 1) return `${plural(oldest.version - 1, "older version")} removed by compaction.`;
  const created = exists(oldest) ? `Created at revision ${count(oldest.revision)}.` : "No earlier history.";
  return compacted > 0 ? `${created} History before revision ${count(compacted)} has been compacted.` : created;
}

// Appends the changes before a revision to a list; all changes if `below` is null.
export async function append(key, below, host) {
  const end = h("li", { class: "end faint" }, "Loading…");
  host.append(end);
  try {
    const page = await changesOf(key, below);
    const oldest = page.retained ?? page.compacted;
    end.before(...page.changes.map((change, at) => entry(key, { ...change, previous: page.changes[at + 1] ?? page.next }, oldest)));
    const older = () => { end.remove(); append(key, page.below ?? page.changes.at(-1).revision, host); };
    show(end, page.more ? h("button", { type: "button", onclick: older }, "Older") : ending(page.changes, oldest));
  } catch (error) { show(end, h("span", { class: "error" }, error.message)); }
}
