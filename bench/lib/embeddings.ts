// Generates the vectors of the search benchmarks.

// Returns a generator of embeddings that occupy only a part of their space, as in bare_hnsw.
export function embeddings(dim: number): () => number[] {
  const axes = Array.from({ length: 32 }, () => Array.from({ length: dim }, () => Math.random() - 0.5));
  return () => {
    const v = Array.from({ length: dim }, () => (Math.random() - 0.5) * 0.2);
    for (const axis of axes) {
      const at = Math.random() * 2 - 1;
      for (let i = 0; i < dim; i++) {
        v[i]! += at * axis[i]!;
      }
    }
    return v.map((x) => Number(x.toFixed(4)));
  };
}
