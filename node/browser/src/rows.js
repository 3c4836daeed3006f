// Keeps the rows that a list drops while a step runs, as a virtual list or a Next button does. `agent.js` takes this function
// out of the page's reach.
window[Symbol.for("dolomedes.rows")] = ({ shadowOf, copyOf, hasShadows }) => {
  // A list has this many children with the same elements inside.
  const MIN_ROWS = 3;
  const SHAPE_ELEMENTS = 30;
  const MAX_ROWS = 50000;
  const MAX_DEPTH = 200;
  const MARK = "data-dolomedes-rows";

  // By their place in the document, because a page may rebuild the parent of its rows.
  const lists = new Map();
  const places = new WeakMap();
  let total = 0;

  const childrenOf = (element) => [...(shadowOf(element) ?? element).children];
  const sizeOf = (element) => element.getElementsByTagName("*").length;

  function shapeOf(element) {
    const inside = Array.prototype.slice.call(element.getElementsByTagName("*"), 0, SHAPE_ELEMENTS);
    return `${element.localName} ${[...new Set(inside.map((it) => it.localName))]}`;
  }

  // What the rows among `children` look like, if there are any.
  function findModel(children) {
    const counts = new Map();
    for (const child of children) {
      if (child.matches("script, style, td, th, option") || !(child.textContent.trim() || child.matches(":has(a), a") || shadowOf(child))) continue;
      const shape = shapeOf(child);
      counts.set(shape, (counts.get(shape) ?? 0) + 1);
      if (counts.get(shape) === MIN_ROWS) return { tag: child.localName, kind: child.classList[0], size: sizeOf(child) };
    }
  }

  function isRow(element, { tag, kind, size }) {
    if (element.localName !== tag) return false;
    return (kind !== undefined && element.classList[0] === kind) || sizeOf(element) <= 3 * size + 3;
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

  function readRows(nodes, shown) {
    const rows = [];
    const repeats = new Map();
    for (const node of nodes) {
      const html = node.outerHTML;
      const known = shown.get(node);
      const isSame = known?.html === html && !hasShadows();
      const copy = isSame ? known.copy : copyOf(node);
      const values = isSame ? known.values : valuesOf(copy);
      if (values.length === 0) continue;
      // Equal rows that are shown together are different rows.
      const text = values.join("\n");
      repeats.set(text, (repeats.get(text) ?? 0) + 1);
      rows.push({ node, html, copy, values, key: `${repeats.get(text)} ${text}` });
    }
    const uses = new Map();
    for (const row of rows) {
      for (const value of new Set(row.values)) uses.set(value, (uses.get(value) ?? 0) + 1);
    }
    for (const row of rows) row.own = row.values.filter((value) => uses.get(value) === 1);
    return rows;
  }

  // Whether `row` is `old` after a change, such as a price that has arrived.
  function isUpdate(old, row) {
    const has = (value) => row.values.includes(value);
    if (old.values.every(has)) return true;
    return old.node === row.node && 2 * old.own.filter(has).length > old.own.length;
  }

  function update(list, nodes) {
    const rows = readRows(nodes, new Map(list.shown.map((row) => [row.node, row])));
    const keys = new Set(rows.map((row) => row.key));
    const known = new Set(list.rows.map((row) => row.key));
    const added = new Set(rows.filter((row) => !known.has(row.key)));
    const byValue = new Map();
    for (const row of added) {
      for (const value of row.own) byValue.set(value, row);
    }
    // What takes the place of each known row. A placeholder has no value of its own, and is forgotten.
    const successors = new Map(rows.map((row) => [row.key, row]));
    for (const old of list.shown) {
      if (keys.has(old.key)) continue;
      const candidate = old.own.map((value) => byValue.get(value)).find((row) => added.has(row) && isUpdate(old, row));
      if (candidate) added.delete(candidate);
      if (candidate || old.own.length === 0) successors.set(old.key, candidate ?? null);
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
      if (row) merged.push(...(before.get(row) ?? []), row);
    }
    total += merged.length + waiting.length - list.rows.length;
    list.rows = merged.concat(waiting);
    list.shown = rows;
    list.dropsRows ||= rows.length > 0 && list.rows.length > rows.length;
    // The page needs more memory than it may have, so the step reports the rows as lost.
    if (total > MAX_ROWS) {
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
      if (model) list = { model, rows: [], shown: [] };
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

    areDropped: () => kept().length > 0,

    // The copies of all rows that `restore` would put back or leave.
    copies: () => kept().flatMap((list) => list.rows.map((row) => row.copy)),

    // Returns what `copyDocument` gives, with the dropped rows in their places.
    restore(copyDocument) {
      const marked = new Map();
      for (const list of kept()) {
        const shown = new Set(list.shown);
        let mark = { before: [], after: [], inside: [] };
        let dropped = [];
        for (const row of list.rows) {
          if (shown.has(row)) {
            mark = { before: dropped, after: [], inside: [] };
            marked.set(row.node, mark);
            dropped = [];
          } else {
            dropped.push(row.copy);
          }
        }
        if (shown.size === 0) marked.set(list.parent, mark);
        mark[shown.size === 0 ? "inside" : "after"] = dropped;
      }
      const marks = [];
      for (const [node, mark] of marked) node.setAttribute(MARK, marks.push(mark) - 1);
      const root = copyDocument();
      for (const node of marked.keys()) node.removeAttribute(MARK);
      for (const element of root.querySelectorAll(`[${MARK}]`)) {
        const { before = [], after = [], inside = [] } = marks[element.getAttribute(MARK)] ?? {};
        element.removeAttribute(MARK);
        for (const copy of before) element.before(copy);
        for (const copy of after.toReversed()) element.after(copy);
        for (const copy of inside) element.append(copy);
      }
      return root;
    },
  };
};
