// Lets xterm.js run under a content security policy that forbids inline styles.
//
// xterm.js writes <style> elements and style attributes. Here both go through the CSS object model, which the policy allows.

const create = document.createElement.bind(document);

function sheetElement(signal: AbortSignal): HTMLElement {
  const sheet = new CSSStyleSheet();
  document.adoptedStyleSheets = [...document.adoptedStyleSheets, sheet];
  signal.addEventListener("abort", () => {
    document.adoptedStyleSheets = document.adoptedStyleSheets.filter((other) => other !== sheet);
  });
  return Object.defineProperty(create("template"), "textContent", { set: (text: string) => sheet.replaceSync(text) });
}

function setAttribute(this: HTMLElement, name: string, value: string): void {
  if (name === "style") this.style.cssText = value;
  else HTMLElement.prototype.setAttribute.call(this, name, value);
}

/** Lasts until `signal` aborts. It replaces `document.createElement`, because parts of xterm.js ignore the `documentOverride` option. */
export function redirectInlineStyles(signal: AbortSignal): void {
  const createElement = (tag: string): HTMLElement =>
    tag === "style" ? sheetElement(signal) : Object.assign(create(tag), { setAttribute });
  Object.assign(document, { createElement });
  signal.addEventListener("abort", () => Reflect.deleteProperty(document, "createElement"));
}
