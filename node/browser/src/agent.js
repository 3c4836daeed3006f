// Runs in each page before its own scripts. It observes the page for `drive.rs`, and does not hide the browser's nature.
(() => {
  if (window !== window.top || !location.protocol.startsWith("http")) return;

  // Later timers are timeouts and tickers, not content.
  const TIMER_HORIZON_MS = 3000;
  const MAX_SCROLL_STEPS = 40;
  const MAX_WATCHED = 5000;

  // A page may replace these.
  const now = performance.now.bind(performance);
  const nextFrame = requestAnimationFrame.bind(window);

  const shadowRoots = new WeakMap();
  const timers = new Map();
  let changedAt = now();
  let changes = 0;
  let hasSocket = false;
  let watched = [];
  let scrolledHeight = -1;

  const observer = new MutationObserver(() => {
    changedAt = now();
    changes += 1;
  });
  const observe = (root) => observer.observe(root, { subtree: true, childList: true, characterData: true });
  observe(document);

  function wrap(owner, name, apply) {
    owner[name] = new Proxy(owner[name], { apply });
  }

  wrap(Element.prototype, "attachShadow", (attach, host, options) => {
    const root = Reflect.apply(attach, host, options);
    shadowRoots.set(host, root);
    observe(root);
    return root;
  });
  for (const name of ["setTimeout", "setInterval"]) {
    wrap(window, name, (set, _, parameters) => {
      const id = Reflect.apply(set, window, parameters);
      const delay = Number(parameters[1]);
      if (delay > 100 && timers.size < MAX_WATCHED) timers.set(id, now() + delay);
      return id;
    });
  }
  for (const name of ["clearTimeout", "clearInterval"]) {
    wrap(window, name, (clear, _, parameters) => {
      timers.delete(parameters[0]);
      return Reflect.apply(clear, window, parameters);
    });
  }
  // As a popup blocker does.
  wrap(window, "open", (open, _, parameters) =>
    ["_self", "_top", "_parent"].includes(parameters[1]) ? Reflect.apply(open, window, parameters) : null,
  );
  window.WebSocket = new Proxy(WebSocket, {
    construct(...parameters) {
      hasSocket = true;
      return Reflect.construct(...parameters);
    },
  });
  // Such a navigation makes no request that could be stopped.
  window.navigation?.addEventListener("navigate", (event) => {
    if (!event.destination.sameDocument && !event.destination.url.startsWith("http")) event.preventDefault();
  });

  const shadowOf = (element) => shadowRoots.get(element) ?? element.shadowRoot;

  function* select(selector, root = document) {
    yield* root.querySelectorAll(selector);
    for (const element of root.querySelectorAll("*")) {
      const shadow = shadowOf(element);
      if (shadow) yield* select(selector, shadow);
    }
  }

  // Remembers the text of the page's leaves, to notice a list that reuses or drops its rows.
  function watch() {
    watched = [];
    for (const element of select("body *")) {
      const text = element.childElementCount === 0 && element.textContent.trim();
      if (text && watched.push(text) === MAX_WATCHED) break;
    }
  }

  function countLost() {
    const before = watched;
    if (before.length === 0) return 0;
    const texts = new Set();
    for (const element of select("body *")) {
      if (element.childElementCount === 0) texts.add(element.textContent.trim());
    }
    return new Set(before.filter((text) => !texts.has(text))).size;
  }

  // The document, and the largest element that scrolls by itself.
  function scrollers() {
    const area = (element) => element.clientWidth * element.clientHeight;
    let largest;
    for (const element of select("body, body *")) {
      const overflows = element.scrollHeight > element.clientHeight + 1;
      if (overflows && /auto|scroll/.test(getComputedStyle(element).overflowY)) {
        if (!largest || area(element) > area(largest)) largest = element;
      }
    }
    return [document.scrollingElement, largest].filter(Boolean);
  }

  const isAtEnd = (element) => element.scrollTop + element.clientHeight >= element.scrollHeight - 2;

  // Copies what is shown: a shadow root in place of its host's children, and the assigned nodes in place of a slot.
  function flatten(source, inert) {
    const top = inert.importNode(source, false);
    const left = [[source, top]];
    while (left.length > 0) {
      const [node, copy] = left.pop();
      for (const child of (shadowOf(node) ?? node).childNodes) {
        const isSlot = child instanceof HTMLSlotElement && child.getRootNode() !== document;
        for (const shown of isSlot ? child.assignedNodes({ flatten: true }) : [child]) {
          const isTemplate = shown instanceof HTMLTemplateElement;
          const added = copy.appendChild(inert.importNode(shown, isTemplate));
          if (shown.nodeType === Node.ELEMENT_NODE && !isTemplate) left.push([shown, added]);
        }
      }
    }
    return top;
  }

  function serialize(requested) {
    const source = document.documentElement;
    if (!source) return "";
    // Nothing loads or runs in this document.
    const inert = document.implementation.createHTMLDocument();
    const hasShadow = Array.prototype.some.call(source.querySelectorAll("*"), shadowOf);
    const root = hasShadow ? flatten(source, inert) : inert.importNode(source, true);
    for (const element of root.querySelectorAll("noscript")) element.remove();
    // Relative links follow an address that a script has changed.
    if (location.href.split("#")[0] !== requested.split("#")[0]) {
      const base = inert.createElement("base");
      base.setAttribute("href", document.baseURI);
      (root.querySelector("head") ?? root).prepend(base);
    }
    return (document.doctype ? "<!DOCTYPE html>" : "") + root.outerHTML;
  }

  const agent = {
    progress() {
      const time = now();
      let timersMs = 0;
      for (const [id, due] of timers) {
        if (due < time) timers.delete(id);
        else if (due - time <= TIMER_HORIZON_MS) timersMs = Math.max(timersMs, Math.ceil(due - time));
      }
      const isLoaded = document.readyState === "complete";
      return { isLoaded, quietMs: Math.floor(time - changedAt), timersMs, changes, lost: countLost() };
    },

    has: (selector) => !select(selector).next().done,

    // Returns whether there is something to click.
    click(mayAct, [selector, text]) {
      for (const element of select(selector)) {
        const isEnabled = !element.matches(":disabled, [aria-disabled=true]");
        const hasText = !text || element.textContent.toLowerCase().includes(text.toLowerCase());
        if (isEnabled && hasText && element.checkVisibility({ visibilityProperty: true })) {
          if (mayAct) {
            watch();
            if (element.click) element.click();
            else element.dispatchEvent(new MouseEvent("click", { bubbles: true, composed: true }));
          }
          return true;
        }
      }
      return false;
    },

    // Returns whether the page has grown or has more below. It passes each screen, for content that loads when it is seen.
    async scroll(mayAct) {
      const all = scrollers();
      const height = all.reduce((sum, element) => sum + element.scrollHeight, 0);
      const hasMore = height !== scrolledHeight || !all.every(isAtEnd);
      if (!hasMore || !mayAct) return hasMore;
      scrolledHeight = height;
      watch();
      for (const element of all) {
        const end = element.scrollHeight;
        for (let step = 0; step < MAX_SCROLL_STEPS && element.scrollTop + element.clientHeight < end - 2; step++) {
          element.scrollBy({ top: element.clientHeight * 0.9, behavior: "instant" });
          await new Promise((resolve) => nextFrame(() => nextFrame(resolve)));
        }
      }
      return true;
    },

    read(requested, maxChars) {
      const html = serialize(requested);
      const { scrollWidth: width = 1, scrollHeight: height = 1 } = document.documentElement ?? {};
      const isCut = html.length > maxChars;
      return { html: html.slice(0, maxChars).toWellFormed(), isCut, url: location.href, hasSocket, width, height };
    },
  };
  Object.defineProperty(window, Symbol.for("dolomedes"), { value: Object.freeze(agent) });
})();
