/* Replaces MkDocs' search worker, which reads "vm:100" and "--force" as query syntax, and ranks the reference above the guides. */

importScripts("lunr.js");

const MAX_RESULTS = 50;
const pages = new Map();
let index;

const weight = (location) => (location.startsWith("guide/") ? 3 : location.startsWith("CHANGELOG") ? 0.5 : 1);

async function load() {
  const { config, docs } = await (await fetch("search_index.json")).json();
  lunr.tokenizer.separator = /[\s\-:/=]+/;
  // The entries of whole pages only repeat their sections
  index = lunr((builder) => {
    builder.ref("location");
    builder.field("title", { boost: 3 });
    builder.field("text");
    for (const page of docs.filter(({ location }) => location.includes("#"))) {
      pages.set(page.location, page);
      builder.add(page, { boost: weight(page.location) });
    }
  });
  postMessage({ config });
  postMessage({ allowSearch: true });
}

/** Sections with more of the words come first. */
function search(text) {
  const words = lunr.tokenizer(text).map(lunr.trimmer).filter(lunr.stopWordFilter).map(String).filter(Boolean);
  const matched = (result) => Object.keys(result.matchData.metadata).length;
  const results = words.length ? index.query((query) => query.term(words)) : [];
  return results
    .sort((a, b) => matched(b) - matched(a) || b.score - a.score)
    .slice(0, MAX_RESULTS)
    .map(({ ref }) => pages.get(ref))
    .map(({ location, title, text }) => ({ location, title, summary: text.slice(0, 200) }));
}

onmessage = ({ data }) => (data.init ? load() : postMessage({ results: search(data.query) }));
