/** Shows progress as a bar and a percentage. */
export function Progress({ percent }: { percent: number }) {
  return (
    <span class="progress num">
      <progress max={100} value={percent} aria-label="Progress" />
      {percent} %
    </span>
  );
}
