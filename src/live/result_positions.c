/* Numbers the rows of a result in their order, and changes few numbers when that order changes.
 *
 * The longest increasing subsequence of the old positions stays, which patience sorting finds in O(n log n) time (M. L.
 * Fredman, Discrete Mathematics 11, 1975). The other rows are spread over the gaps. If a gap is too small, the
 * following rows are renumbered too, until k rows are at least k apart. That renumbers O(log n) rows per insertion on
 * average (P. Dietz and D. Sleator, "Two algorithms for maintaining order in a list", 1987). Any thread. */
#include "live/result.h"

#include <stdlib.h>

#define GAP ((int64_t)1 << 28) /* distance between the rows of a new result */
#define POSITION_MAX ((int64_t)1 << 53)
#define NO_ROW SIZE_MAX

/* Removes the positions that are not part of a longest increasing subsequence. */
static void keep_increasing(int64_t *positions, size_t n) {
    /* ends[k] is the row with the lowest position that ends a subsequence of k + 1 rows. */
    kl_autofree size_t *ends = kl_xmalloc((n + 1) * sizeof(*ends));
    kl_autofree size_t *predecessor = kl_xmalloc((n + 1) * sizeof(*predecessor));
    size_t length = 0;
    for (size_t i = 0; i < n; i++) {
        if (positions[i] == KL_LIVE__NO_POSITION) {
            continue;
        }
        size_t hi = length, lo = length > 0 && positions[ends[length - 1]] < positions[i] ? length : 0;
        while (lo < hi) {
            size_t mid = lo + (hi - lo) / 2;
            if (positions[ends[mid]] < positions[i]) {
                lo = mid + 1;
            } else {
                hi = mid;
            }
        }
        predecessor[i] = lo > 0 ? ends[lo - 1] : NO_ROW;
        ends[lo] = i;
        length += lo == length;
    }

    size_t kept = length > 0 ? ends[length - 1] : NO_ROW;
    for (size_t i = n; i-- > 0;) {
        if (i == kept) {
            kept = predecessor[i];
        } else {
            positions[i] = KL_LIVE__NO_POSITION;
        }
    }
}

/* Assigns positions to the rows from `first` up to the next one that can keep its own, and returns that row's index. */
static size_t fill_gap(int64_t *positions, size_t n, size_t first) {
    int64_t step = GAP;
    size_t end = first;
    for (; end < n; end++) {
        if (positions[end] == KL_LIVE__NO_POSITION) {
            continue;
        }
        int64_t n_gaps = (int64_t)(end - first + 1);
        int64_t space = first > 0 ? (positions[end] - positions[first - 1]) / n_gaps : GAP;
        if (space >= n_gaps) {
            step = KL_MIN(space, GAP);
            break;
        }
    }

    int64_t position = first > 0 ? positions[first - 1] : 0;
    if (first == 0 && end < n) {
        position = positions[end] - (int64_t)(end + 1) * step;
    }
    for (size_t i = first; i < end; i++) {
        positions[i] = position += step;
    }
    return end;
}

bool kl_live__assign_positions(int64_t *positions, size_t n) {
    keep_increasing(positions, n);
    for (size_t i = 0; i < n;) {
        i = positions[i] == KL_LIVE__NO_POSITION ? fill_gap(positions, n, i) : i + 1;
    }
    return n == 0 || (positions[0] >= -POSITION_MAX && positions[n - 1] <= POSITION_MAX);
}
