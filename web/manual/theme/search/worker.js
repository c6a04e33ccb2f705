/* Replaces MkDocs' search worker, which reads "vm:100" and "--force" as query syntax, and ranks the reference above the guides. */

importScripts("lunr.js");

const MAX_RESULTS = 50;
const sections = new Map();
let index;

const weight = (location) => (location.startsWith("guide/") ? 3 : location.startsWith("CHANGELOG") ? 0.5 : 1);

async function load() {
  const { config, docs } = await (await fetch("search_index.json")).json();
  lunr.tokenizer.separator = /[\s\-:/=]+/;
  const titles = new Map(docs.map(({ location, title }) => [location, title]));
  // The entries of whole pages only repeat their sections
  index = lunr((builder) => {
    builder.ref("location");
    builder.field("title", { boost: 3 });
    builder.field("text");
    for (const { location, title, text } of docs.filter(({ location }) => location.includes("#"))) {
      const page = titles.get(location.split("#")[0]) ?? title;
      sections.set(location, { location, title: page === title ? title : `${title} (${page})`, summary: text.slice(0, 200) });
      builder.add({ location, title, text }, { boost: weight(location) });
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
    .map(({ ref }) => sections.get(ref));
}

onmessage = ({ data }) => (data.init ? load() : postMessage({ results: search(data.query) }));
