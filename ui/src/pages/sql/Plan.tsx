// Shows the server's EXPLAIN output. Index lookups are highlighted as fast, and full scans and sorts as slow.
const highlighted =
  /(index [^\s:,;]+|primary key|rows by _seq|\bsorted\b|archived files read|fell back|\bmaterialized\b)/i;
// Matches lines about access paths that were rejected or abandoned, which are not highlighted.
const isUnusedPath = (line: string) => /^\s*(Not chosen|Abandoned|Alternative)/.test(line);
const isFast = (part: string) => /^(index|primary)/i.test(part);

export function Plan({ lines }: { lines: string[] }) {
  return (
    <pre class="plan" tabIndex={0} aria-label="Plan">
      {lines.map((line, at) => (
        <span key={at}>
          {isUnusedPath(line)
            ? line
            : line.split(highlighted).map((part, i) =>
                i % 2 ? (
                  <mark key={i} class={isFast(part) ? 'quick' : 'slow'}>
                    {part}
                  </mark>
                ) : (
                  part
                ),
              )}
          {'\n'}
        </span>
      ))}
    </pre>
  );
}
