// The health of the cluster in sentences, each with its remedy.

import "./health.css";
import { useEffect } from "preact/hooks";
import type { Finding, Health } from "../../api/health";
import {
  Badge, Command, Disclosure, Failure, format, groupUrl, Icon, Prose, sentence, Text, Time, topicUrl, useQuery, visible,
} from "../../ui";

const TONES = { checking: "info", healthy: "good", unknown: "info", warning: "warning", critical: "bad" } as const;
const LABELS = { warning: "Warning", critical: "Critical" };

function headline(health: Health | undefined, problems: number): string {
  if (!health || health.status === "checking") return "Checking the cluster…";
  if (problems) return `${format.plural(problems, "problem needs", "problems need")} attention`;
  return health.status === "unknown" ? "The health is unknown, because not everything could be checked" : "The cluster is healthy";
}

export function HealthCard() {
  const { data: health, error, reload } = useQuery<Health>("health");
  useEffect(() => {
    if (health?.status !== "checking") return;
    const timer = setTimeout(reload, 500);
    return () => clearTimeout(timer);
  }, [health]);
  if (error && !health) return <Failure error={error} retry={reload} />;

  const tone = error ? "info" : TONES[health?.status ?? "checking"];
  const problems = health?.findings ?? [];
  const notes = health?.not_checked ?? [];
  return (
    <section class={`card health ${tone}`}>
      <header>
        <Icon name={tone} />
        <h2 aria-live="polite">{error ? "The current health is unknown" : headline(health, problems.length)}</h2>
        {health?.checked_ms != null && <span class="hint">Checked <Time ms={health.checked_ms} /></span>}
      </header>
      {problems.map((finding) => <FindingRow finding={finding} />)}
      <Disclosure summary={notes.length ? "What was not checked" : "About this check"}>
        {notes.map((text) => <p class="muted"><Prose text={sentence(text)} /></p>)}
        {health && <Command text={health.command} />}
      </Disclosure>
    </section>
  );
}

function FindingRow({ finding: { severity, message, remedy, subjects, subjects_total } }: { finding: Finding }) {
  return (
    <div class="finding">
      <Badge tone={TONES[severity]}>{LABELS[severity]}</Badge>
      <div>
        <strong>{visible(message)}</strong>
        {subjects.length > 0 && (
          <ul>
            {subjects.map(({ text, topic, group }) => {
              const href = group !== null ? groupUrl(group) : topic !== null && topicUrl(topic, { tab: "partitions" });
              return <li>{href ? <a href={href}><Text value={text} /></a> : <Text value={text} />}</li>;
            })}
            {subjects_total > subjects.length && <li class="muted">and {format.count(subjects_total - subjects.length)} more</li>}
          </ul>
        )}
        <p class="muted"><Prose text={remedy} /></p>
      </div>
    </div>
  );
}
