// Builds command lines for the user to copy. Whatever bytes a key has, the shell passes it as one argument.

import { address, toBytes, userName } from "./api.js";

// Characters that a terminal would interpret, or that do not survive copying.
const INVISIBLE = /[^\p{L}\p{M}\p{N}\p{P}\p{S} ]/u;

function textOf(bytes) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch { return null; }
}

// One shell word. Bytes that are not printable text use the $'…' form of bash and zsh.
export function quote(bytes) {
  const text = textOf(bytes);
  if (text !== null && /^[\w/.:,@+-]+$/.test(text)) return text;
  if (text !== null && !INVISIBLE.test(text)) return `'${text.replaceAll("'", "'\\''")}'`;
  const escaped = (byte) => /[\w/.:,@+ -]/.test(String.fromCharCode(byte)) ? String.fromCharCode(byte) : `\\x${byte.toString(16).padStart(2, "0")}`;
  return `$'${Array.from(bytes, escaped).join("")}'`;
}

// Adds the address at which this page reaches the cluster, which also holds behind a port-forward, and the user's name.
export function addressed(command) {
  const { protocol, hostname, port } = address("");
  const endpoint = `${protocol}//${hostname}:${port || (protocol === "https:" ? 443 : 80)}`;
  return `${command} --endpoints=${quote(toBytes(endpoint))}${userName() ? ` --user=${quote(toBytes(userName()))}` : ""}`;
}

// The command that returns a key to its state at a revision; null if the key has a zero byte, which no argument can contain.
export function undoCommand(key, revision, removesKey) {
  if (key.includes(0)) return null;
  const flags = `--to-revision ${revision}${removesKey ? " --delete-created" : ""}`;
  return key[0] === "-".charCodeAt(0) ? `${addressed(`almadia undo ${flags}`)} -- ${quote(key)}` : addressed(`almadia undo ${quote(key)} ${flags}`);
}

// The command that returns a Kubernetes object to its state at a revision; null if its name cannot be an argument.
export function kubeUndoCommand({ object, namespace, prefix }, revision) {
  if ([object, namespace, prefix].some((text) => /^-|\0/.test(text ?? ""))) return null;
  const word = (text) => quote(new TextEncoder().encode(text));
  return addressed(`almadia kube undo ${word(object)}${namespace ? ` -n ${word(namespace)}` : ""}${prefix ? ` --kubernetes-prefix ${word(prefix)}` : ""} --to-revision ${revision}`);
}
