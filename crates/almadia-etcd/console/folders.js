// Lists keys as files and folders, within what the user may read. A folder costs one request, however many keys it has.
// Keys are strings of bytes here, which compare as the store compares them; an end of null is no end.

import { encode, decode, post, prefixEnd, userName } from "./api.js";

const PAGE = 50;
// With their values, which may be large.
const BATCH = 10;

const EVERYTHING = [["\0", null]];
const endOf = (text) => text === "\0" ? null : text;
const behind = (prefix) => endOf(atob(encode(prefixEnd(decode(btoa(prefix))))));

// The ranges that the user may read, by their first key.
async function readable() {
  if (userName() === null) return EVERYTHING;
  const { roles = [] } = await post("auth/user/get", { name: userName() });
  if (roles.includes("root")) return EVERYTHING;
  const granted = (await Promise.all(roles.map((role) => post("auth/role/get", { role })))).flatMap((role) => role.perm ?? []);
  return granted.filter((one) => one.permType !== "WRITE")
    .map(({ key = "", range_end: end }) => [atob(key) || "\0", end ? endOf(atob(end)) : `${atob(key)}\0`])
    .sort(([one], [other]) => one < other ? -1 : 1);
}

// {entries, next}: each entry is a key with its value or {folder}; `next` continues the list, or is null.
export async function list(prefix, from, revision) {
  const entries = [];
  for (const [first, last] of await readable()) {
    if (from < first) from = first;
    const end = [last, behind(prefix)].filter(Boolean).sort()[0] ?? null;
    while (end === null || from < end) {
      if (entries.length >= PAGE) return { entries, next: from };
      const { kvs = [], more } = await post("kv/range", { key: btoa(from), range_end: btoa(end ?? "\0"), limit: BATCH, revision });
      for (const kv of kvs) {
        const key = atob(kv.key);
        if (key < from) continue;
        // A slash at the very beginning makes no folder of its own.
        const folder = key.slice(0, key.indexOf("/", Math.max(prefix.length, 1)) + 1);
        entries.push(folder ? { folder } : kv);
        from = folder ? behind(folder) : `${key}\0`;
      }
      if (!more) break;
    }
  }
  return { entries, next: null };
}
