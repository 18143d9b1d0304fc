// The page that `incumbent check --html` writes.
import { capital, card, h, named, pill, plural } from "./dom.js";
import { termTable, timeline } from "./timeline.js";

const report = JSON.parse(document.getElementById("report").textContent);
const tone = { ok: "ok", violated: "problem", unknown: "warning" }[report.verdict];
const writes = `${plural(report.accepted, "write")} accepted, ${report.refused} rejected`;
document.querySelector("main").append(
  h("div.title", null, h("h1", null, "Recorded history"), pill(tone, `Verdict: ${report.verdict}`)),
  h("p.muted", null, `${plural(report.terms, "term")}, ${writes}`),
  ...report.findings.map((text) => h(`p.notice.${tone}.name`, null, capital(text))),
  ...report.elections.flatMap((history) => [
    card(history.name, history.omitted > 0 && named(`${plural(history.omitted, "term")} not shown`), timeline(history)),
    termTable(history, `Terms of ${history.name}`),
  ]),
);
