// Lists keys as files and folders, or searches their names, within what the user may read. A folder costs one request, however many keys it has.
// Keys are strings of bytes here, which compare as the store compares them; an end of null is no end.

import { encode, decode, get, post, prefixEnd, userName } from "./api.js";

const PAGE = 50;
// With their values, which may be large.
const BATCH = 10;
// A search reads no values. At either limit, it returns what it has and where to continue.
const SEARCH_BATCH = 500;
const SEARCH_KEYS_MAX = 10_000;
const SEARCH_MS_MAX = 5000;

const EVERYTHING = [["\0", null]];
const endOf = (text) => text === "\0" ? null : text;
const behind = (prefix) => endOf(atob(encode(prefixEnd(decode(btoa(prefix))))));

// The ranges that the user may read, by their first key.
async function readable() {
  // Only the member knows the name in a client certificate. An earlier release does not tell.
  const name = userName() ?? await get("console/user").then((user) => user.name, () => null);
  if (!name) return EVERYTHING;
  const { roles = [] } = await post("auth/user/get", { name });
  if (roles.includes("root")) return EVERYTHING;
  const granted = (await Promise.all(roles.map((role) => post("auth/role/get", { role })))).flatMap((role) => role.perm ?? []);
  return granted.filter((one) => one.permType !== "WRITE")
    .map(({ key = "", range_end: end }) => [atob(key) || "\0", end ? endOf(atob(end)) : `${atob(key)}\0`])
    .sort(([one], [other]) => one < other ? -1 : 1);
}

// Yields the readable keys below the prefix in order, from `cursor.from`, which the caller may advance to skip keys.
async function* scan(prefix, cursor, request) {
  for (const [first, last] of await readable()) {
    if (cursor.from < first) cursor.from = first;
    const end = [last, behind(prefix)].filter(Boolean).sort()[0] ?? null;
    while (end === null || cursor.from < end) {
      const { kvs = [], more } = await post("kv/range", { key: btoa(cursor.from), range_end: btoa(end ?? "\0"), ...request });
      for (const kv of kvs) {
        const key = atob(kv.key);
        if (key < cursor.from) continue;
        cursor.from = `${key}\0`;
        yield [key, kv];
      }
      if (!more) break;
    }
  }
}

// {entries, next}: each entry is a key with its value or {folder}; `next` continues the list, or is null.
export async function list({ prefix, revision }, from) {
  const [entries, cursor] = [[], { from }];
  for await (const [key, kv] of scan(prefix, cursor, { limit: BATCH, revision: revision || 0 })) {
    if (entries.length === PAGE) return { entries, next: key };
    // A slash at the very beginning makes no folder of its own.
    const folder = key.slice(0, key.indexOf("/", Math.max(prefix.length, 1)) + 1);
    entries.push(folder ? { folder } : kv);
    if (folder) cursor.from = behind(folder);
  }
  return { entries, next: null };
}

// The same for the keys whose names contain a text, without folders and values. Also counts the keys that it has examined.
export async function search({ prefix, contains, revision }, from) {
  const folded = (name) => new TextDecoder().decode(decode(btoa(name))).toLowerCase();
  const [entries, wanted, deadline] = [[], folded(contains), performance.now() + SEARCH_MS_MAX];
  let examined = 0;
  for await (const [key, kv] of scan(prefix, { from }, { limit: SEARCH_BATCH, keys_only: true, revision: revision || 0 })) {
    // The first batch always counts, so that a search of a slow member makes progress.
    const isLate = examined >= SEARCH_BATCH && performance.now() > deadline;
    if (entries.length === PAGE || examined === SEARCH_KEYS_MAX || isLate) return { entries, next: key, examined };
    examined += 1;
    if (folded(key).includes(wanted)) entries.push(kv);
  }
  return { entries, next: null, examined };
}
