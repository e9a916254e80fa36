// Reads and writes the URL's fragment, such as #keys?prefix=/app/&key=/app/%FF. Values are strings of bytes.

// URLSearchParams would replace the bytes that are not UTF-8, and read a plus as a space.
const escaped = (value) => value.replace(/[^\w/.:~-]/g, (byte) => `%${byte.charCodeAt(0).toString(16).toUpperCase().padStart(2, "0")}`);
const unescaped = (text) => text.replace(/%([\da-f]{2})/gi, (_, hex) => String.fromCharCode(parseInt(hex, 16)));

export function current() {
  const [, view, query] = location.hash.match(/^#?([^?]*)\??(.*)/);
  return { view, parameters: Object.fromEntries(Array.from(query.matchAll(/([^&=]+)=([^&]*)/g), ([, name, value]) => [name, unescaped(value)])) };
}

// Adds an entry to the browser's history, without a hashchange event. Empty values are omitted.
export function push(view, parameters = {}) {
  const query = Object.entries(parameters).filter(([, value]) => value).map(([name, value]) => `${name}=${escaped(value)}`).join("&");
  const hash = `#${view}${query && `?${query}`}`;
  if (hash !== location.hash) history.pushState(null, "", hash);
}
