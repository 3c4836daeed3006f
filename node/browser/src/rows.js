// Keeps the rows that a list drops while a step runs, as a virtual list or a Next button does. `agent.js` takes this function
// out of the page's reach.
window[Symbol.for("dolomedes.rows")] = ({ shadowOf, copyOf, hasShadows }) => {
  // Without a common class, a list has this many children with the same elements inside.
  const MIN_ROWS = 3;
  const SHAPE_ELEMENTS = 30;
  const MAX_ROWS = 50000;
  const MAX_DEPTH = 200;
  const MARK = "data-dolomedes-rows";

  // By their place in the document, because a page may rebuild the parent of its rows.
  const lists = new Map();
  const places = new WeakMap();
  // The values of rows that have changed since.
  const outdated = new Set();
  let total = 0;
  let isChoosing = false;

  const childrenOf = (element) => [...(shadowOf(element) ?? element).children];
  const sizeOf = (element) => element.getElementsByTagName("*").length;

  function shapeOf(element) {
    const inside = Array.prototype.slice.call(element.getElementsByTagName("*"), 0, SHAPE_ELEMENTS);
    return `${element.localName} ${[...new Set(inside.map((it) => it.localName))]}`;
  }

  // What the rows among `children` look like, if there are any.
  function findModel(children) {
    const groups = new Map();
    for (const child of children) {
      const hasValue = child.textContent.trim() || child.matches(":has(a), a") || shadowOf(child);
      if (!hasValue || child.matches("script, style, td, th, option")) continue;
      const isNamed = child.classList.length > 0 || child.matches("li, tr, article");
      const name = isNamed ? `.${child.localName}.${child.classList[0]}` : shapeOf(child);
      if (!groups.has(name)) groups.set(name, []);
      groups.get(name).push(child);
    }
    for (const [name, group] of [...groups].sort((a, b) => b[1].length - a[1].length)) {
      const sizes = group.map(sizeOf).sort((a, b) => a - b);
      const size = sizes[(sizes.length - 1) >> 1];
      // The parts of a layout share a class too, but one of them holds most of the page.
      if (group.length >= (name.startsWith(".") ? 2 : MIN_ROWS) && sizes.at(-1) <= 3 * size + 6) {
        return { tag: group[0].localName, kind: group[0].classList[0], size };
      }
    }
  }

  function isRow(element, { tag, kind, size }) {
    if (element.localName !== tag) return false;
    return (kind !== undefined && element.classList[0] === kind) || sizeOf(element) <= 3 * size + 6;
  }

  // The texts and links of a row.
  function valuesOf(copy) {
    const values = [];
    for (const element of [copy, ...copy.querySelectorAll("*")]) {
      if (element.matches("a[href]")) values.push(element.getAttribute("href"));
      for (const node of element.childNodes) {
        if (node.nodeType === Node.TEXT_NODE && node.data.trim()) values.push(node.data.trim());
      }
    }
    return values;
  }

  function readRows(nodes, shown, placeholders) {
    let rows = [];
    const repeats = new Map();
    for (const node of nodes) {
      const html = node.outerHTML;
      const known = shown.get(node);
      const isSame = known?.html === html && !hasShadows();
      const copy = isSame ? known.copy : copyOf(node);
      const values = isSame ? known.values : valuesOf(copy);
      if (values.length === 0) continue;
      // Equal rows that are shown together are different rows, but many of them only stand in for rows that are loading.
      const text = values.join("\n");
      repeats.set(text, (repeats.get(text) ?? 0) + 1);
      if (repeats.get(text) === MIN_ROWS) placeholders.add(text);
      rows.push({ node, html, copy, values, text, position: rows.length, key: `${repeats.get(text)} ${text}` });
    }
    rows = rows.filter((row) => !placeholders.has(row.text));
    const uses = new Map();
    for (const row of rows) {
      for (const value of new Set(row.values)) uses.set(value, (uses.get(value) ?? 0) + 1);
    }
    for (const row of rows) row.own = row.values.filter((value) => uses.get(value) === 1);
    return rows;
  }

  // Whether `row` is `old` after a change, such as a price that has arrived. In a list that `hasGrown`, or in which `isRare` that
  // a row changes, its first own value is evidence enough.
  function isUpdate(old, row, { hasGrown, isRare }) {
    const has = (value) => row.values.includes(value);
    if (old.values.every(has)) return true;
    if (has(old.own[0]) && (hasGrown ? old.position === row.position : isRare && old.node === row.node)) return true;
    return old.node === row.node && 2 * old.own.filter(has).length > old.own.length;
  }

  // A list that reuses its elements places them by their style.
  function inVisualOrder(nodes) {
    if (nodes.length === 0 || getComputedStyle(nodes[0]).position !== "absolute") return nodes;
    const boxes = new Map(nodes.map((node) => [node, node.getBoundingClientRect()]));
    return nodes.toSorted((a, b) => boxes.get(a).top - boxes.get(b).top || boxes.get(a).left - boxes.get(b).left);
  }

  function update(list, nodes) {
    const rows = readRows(inVisualOrder(nodes), new Map(list.shown.map((row) => [row.node, row])), list.placeholders);
    const keys = new Set(rows.map((row) => row.key));
    const known = new Set(list.rows.map((row) => row.key));
    const added = new Set(rows.filter((row) => !known.has(row.key)));
    const byValue = new Map();
    for (const row of added) {
      for (const value of row.own) byValue.set(value, row);
    }
    // What takes the place of each known row.
    const successors = new Map(rows.map((row) => [row.key, row]));
    const missing = list.shown.filter((old) => !keys.has(old.key));
    const change = { hasGrown: rows.length > list.shown.length, isRare: 2 * missing.length <= list.shown.length };
    for (const old of missing) {
      const candidate = old.own.map((value) => byValue.get(value)).find((row) => added.has(row) && isUpdate(old, row, change));
      if (!candidate) continue;
      added.delete(candidate);
      successors.set(old.key, candidate);
      if (outdated.size < MAX_ROWS) for (const value of old.values) outdated.add(value);
      // A section that has closed again is kept as it was when open.
      if (candidate.values.every((value) => old.values.includes(value))) candidate.opened = old.opened ?? old.copy;
    }
    // New rows go before the known row that follows them, or to the end.
    const before = new Map();
    let waiting = [];
    for (const row of rows) {
      if (added.has(row)) {
        waiting.push(row);
      } else {
        before.set(row, waiting);
        waiting = [];
      }
    }
    const merged = [];
    for (const old of list.rows) {
      const row = successors.has(old.key) ? successors.get(old.key) : old;
      if (row.key === old.key) row.opened ??= old.opened;
      if (!list.placeholders.has(row.text)) merged.push(...(before.get(row) ?? []), row);
    }
    total += merged.length + waiting.length - list.rows.length;
    list.rows = merged.concat(waiting);
    list.shown = rows;
    list.dropsRows ||= rows.length > 0 && (list.rows.length > rows.length || rows.some((row) => row.opened));
    // Beyond the limit, the step reports the rows as lost.
    if (total > MAX_ROWS || (isChoosing && missing.length > 0)) {
      total -= list.rows.length - rows.length;
      list.rows = rows;
    }
  }

  function visit(parent, path, depth, found) {
    const children = childrenOf(parent);
    const place = places.get(parent) ?? path;
    let list = lists.get(place);
    if (!list) {
      const model = findModel(children);
      if (model) list = { model, rows: [], shown: [], placeholders: new Set() };
    }
    let others = children;
    if (list && !found.has(list)) {
      found.add(list);
      lists.set(place, list);
      places.set(parent, place);
      list.parent = parent;
      update(list, children.filter((child) => isRow(child, list.model)));
      others = children.filter((child) => !isRow(child, list.model));
    }
    const counts = new Map();
    for (const child of depth < MAX_DEPTH ? others : []) {
      const name = `${child.localName}.${child.classList[0]}`;
      counts.set(name, (counts.get(name) ?? 0) + 1);
      visit(child, `${path}/${name}${counts.get(name)}`, depth + 1, found);
    }
  }

  // A list that is gone or emptied altogether was a dialog or a menu.
  const kept = () => [...lists.values()].filter((list) => list.dropsRows && list.parent.isConnected);

  return {
    collect() {
      const found = new Set();
      if (document.body) visit(document.body, "", 0, found);
      for (const list of lists.values()) {
        if (!found.has(list)) list.shown = [];
      }
    },

    // After a single click, such as one on a filter, a list that changes shows what is wanted.
    choose(value) {
      isChoosing = value;
    },

    areDropped: () => kept().length > 0,

    // The copies of all rows that `restore` would put back or leave.
    copies: () => kept().flatMap((list) => list.rows.map((row) => row.opened ?? row.copy)),

    isOutdated: (text) => outdated.has(text),

    // Returns what `copyDocument` gives, with the dropped rows in their places.
    restore(copyDocument) {
      const all = kept();
      const marked = all.map((list) => (list.shown.length > 0 ? list.shown.map((row) => row.node) : [list.parent]));
      for (const [number, nodes] of marked.entries()) {
        for (const node of nodes) node.setAttribute(MARK, number);
      }
      const root = copyDocument();
      for (const node of marked.flat()) node.removeAttribute(MARK);
      for (const [number, list] of all.entries()) {
        const [first, ...others] = root.querySelectorAll(`[${MARK}="${number}"]`);
        if (!first) continue;
        first.removeAttribute(MARK);
        for (const row of list.rows) first[list.shown.length > 0 ? "before" : "append"](row.opened ?? row.copy);
        for (const row of list.shown.length > 0 ? [first, ...others] : []) row.remove();
      }
      return root;
    },
  };
};
