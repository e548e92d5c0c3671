/** Shows progress as a bar and a percentage. */
export function Progress({ percent, label = 'Progress' }: { percent: number; label?: string }) {
  return (
    <span class="progress num">
      <progress max={100} value={percent} aria-label={label} />
      {percent} %
    </span>
  );
}
