// Runs in each page before its own scripts. It observes the page for `drive.rs`, and does not hide the browser's nature.
(() => {
  if (window !== window.top || !location.protocol.startsWith("http")) return;

  // Later timers are timeouts and tickers, not content.
  const TIMER_HORIZON_MS = 3000;
  const MAX_SCROLL_STEPS = 40;
  // How far above the end of a page its list may end.
  const FOOTER_SCREENS = 6;
  const MAX_WATCHED = 5000;
  const BLOCKS =
    "address, article, aside, blockquote, center, dd, details, dialog, div, dl, dt, fieldset, figcaption, figure, footer, form, " +
    "h1, h2, h3, h4, h5, h6, header, hgroup, hr, li, main, menu, nav, ol, p, pre, section, summary, table, ul";
  const HEADINGS = "h1, h2, h3, h4, h5, h6";
  const SECTIONS = "thead, tbody, tfoot";
  // What a script can build, but an HTML parser would take apart.
  const MISNESTED = [
    `p :is(${BLOCKS})`,
    "a a, button button, form form, li > li, :is(dd, dt) > :is(dd, dt)",
    `:is(${HEADINGS}) > :is(${HEADINGS})`,
    `:is(table, ${SECTIONS}, tr) > :not(${SECTIONS}, tr, td, th, caption, colgroup, col, script, style)`,
    `:not(table, ${SECTIONS}) > tr, :not(tr) > :is(td, th), :not(table) > :is(${SECTIONS}, caption)`,
  ].join();

  // A page may replace these.
  const now = performance.now.bind(performance);
  const nextFrame = requestAnimationFrame.bind(window);
  const always = Promise.prototype.finally;

  const shadowRoots = new WeakMap();
  const timers = new Map();
  const sent = new Set();
  let changedAt = now();
  let changes = 0;
  let awaited = 0;
  let hasSocket = false;
  let firstError;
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
  // On a busy machine, a request or its response can spend seconds between the page and the interceptor.
  function track(owner, name) {
    wrap(owner, name, (start, self, parameters) => {
      const result = Reflect.apply(start, self, parameters);
      awaited += 1;
      return Reflect.apply(always, result, [() => awaited--]);
    });
  }
  track(window, "fetch");
  for (const name of ["text", "json", "arrayBuffer", "blob"]) track(Response.prototype, name);
  wrap(XMLHttpRequest.prototype, "send", (send, request, parameters) => {
    Reflect.apply(send, request, parameters);
    if (request.readyState === request.DONE) return;
    sent.add(request);
    request.addEventListener("loadend", () => request.readyState !== request.OPENED && sent.delete(request));
  });
  // Opening a request again ends it without an event.
  wrap(XMLHttpRequest.prototype, "open", (reopen, request, parameters) => {
    sent.delete(request);
    return Reflect.apply(reopen, request, parameters);
  });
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

  window.addEventListener("error", (event) => {
    firstError ??= String(event.message).slice(0, 200).toWellFormed();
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
          const added = copy.appendChild(inert.importNode(shown, false));
          if (shown.nodeType === Node.ELEMENT_NODE) left.push([shown, added]);
        }
      }
    }
    return top;
  }

  // Writes into attributes what the markup alone would not say.
  function reflect() {
    for (const element of select("input, option, textarea")) {
      if (element.matches("option")) element.defaultSelected = element.selected;
      else if (element.matches("[type=checkbox], [type=radio]")) element.defaultChecked = element.checked;
      else if (!element.matches("[type=password], [type=file]") && element.value !== element.defaultValue) {
        element.defaultValue = element.value;
      }
    }
    // A link's query is in the page's encoding, and the DOM is read as UTF-8.
    for (const link of document.characterSet === "UTF-8" ? [] : select("a[href*='?'], area[href*='?']")) {
      if (/[^ -~]/.test(link.getAttribute("href"))) link.setAttribute("href", link.href);
    }
  }

  function serialize(requested) {
    const source = document.documentElement;
    if (!source) return "";
    reflect();
    // Nothing loads or runs in this document.
    const inert = document.implementation.createHTMLDocument();
    const hasShadow = Array.prototype.some.call(source.querySelectorAll("*"), shadowOf);
    const root = hasShadow ? flatten(source, inert) : inert.importNode(source, true);
    for (const element of root.querySelectorAll("noscript, template")) element.remove();
    // A parser starts afresh inside a template. Ours then removes this one.
    for (const element of [...root.querySelectorAll(MISNESTED)].reverse()) {
      const guard = inert.createElement("template");
      guard.setAttribute("data-dolomedes", "");
      element.replaceWith(guard);
      guard.content.append(element);
    }
    // Relative links follow an address that a script has changed.
    if (location.href.split("#")[0] !== requested.split("#")[0]) {
      const base = inert.createElement("base");
      base.setAttribute("href", document.baseURI);
      (root.querySelector("head") ?? root).prepend(base);
    }
    return (document.doctype ? "<!DOCTYPE html>" : "") + root.outerHTML;
  }

  const words = (text) => text.toLowerCase().replace(/\s+/g, " ").trim();

  function* shownMatches(selector, text) {
    for (const element of select(selector)) {
      const hasText = !text || words(element.textContent).includes(words(text));
      if (hasText && element.checkVisibility({ visibilityProperty: true })) yield element;
    }
  }

  function press(element) {
    const options = { bubbles: true, cancelable: true, composed: true };
    for (const type of ["pointerdown", "mousedown", "pointerup", "mouseup"]) {
      element.dispatchEvent(new PointerEvent(type, { ...options, pointerType: "mouse", isPrimary: true }));
    }
    if (element.click) element.click();
    else element.dispatchEvent(new MouseEvent("click", options));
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
      const quietMs = Math.floor(time - changedAt);
      return { isLoaded, quietMs, timersMs, changes, awaited: awaited + sent.size, lost: countLost() };
    },

    has: (selector) => !select(selector).next().done,

    isShown: (selector, text) => !shownMatches(selector, text).next().done,

    // Returns whether there is something to click.
    click(mayAct, [selector, text]) {
      for (const element of shownMatches(selector, text)) {
        if (element.matches(":disabled, [aria-disabled=true]")) continue;
        if (mayAct) {
          watch();
          press(element);
        }
        return true;
      }
      return false;
    },

    // Returns whether the page has grown or has more below. It passes each screen, for content that loads when it is seen.
    async scroll(mayAct) {
      const all = scrollers();
      const height = all.reduce((sum, element) => sum + element.scrollHeight, 0);
      const hasMore = height !== scrolledHeight || !all.every(isAtEnd);
      if (!hasMore || !mayAct) return hasMore;
      const growth = scrolledHeight < 0 ? 0 : height - scrolledHeight;
      scrolledHeight = height;
      watch();
      for (const element of all) {
        const end = element.scrollHeight;
        // The browser keeps a footer in view while the list above it grows.
        const back = end - growth - FOOTER_SCREENS * element.clientHeight;
        if (growth > 0 && back < element.scrollTop) element.scrollTo({ top: back, behavior: "instant" });
        for (let step = 0; step < MAX_SCROLL_STEPS && element.scrollTop + element.clientHeight < end - 2; step++) {
          element.scrollBy({ top: element.clientHeight * 0.9, behavior: "instant" });
          await new Promise((resolve) => nextFrame(() => nextFrame(resolve)));
        }
      }
      return true;
    },

    read(requested, maxChars) {
      const whole = serialize(requested);
      const { scrollWidth: width = 1, scrollHeight: height = 1 } = document.documentElement ?? {};
      const html = whole.slice(0, maxChars).toWellFormed();
      return { html, isCut: whole.length > maxChars, url: location.href, hasSocket, firstError, width, height };
    },
  };
  Object.defineProperty(window, Symbol.for("dolomedes"), { value: Object.freeze(agent) });
})();
