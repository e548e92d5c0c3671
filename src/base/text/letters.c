/* The case mappings and character classes of Unicode 14, as glibc 2.36 defines them for the locale C.UTF-8. Indexes
 * store results that depend on them, so they are part of the data format and must not come from the host.
 *
 * scripts/letters.ts generates the tables. The high bits of a code point select a block, which has the position in
 * `properties` of each of its code points. Equal blocks are stored once. Any thread. */
#include "base/text.h"

struct properties {
    uint16_t classes;
    int32_t to_lower, to_upper; /* the differences to add to the code point */
};

#include <letters.def>
static_assert(KL_LEN(properties) <= 256 && KL_LEN(blocks) <= 256, "positions must fit in a byte");

static const struct properties *properties_of(uint32_t code) {
    static const struct properties none = {0};
    size_t high = code / KL_LEN(blocks[0]), low = code % KL_LEN(blocks[0]);
    return high < KL_LEN(block_numbers) ? &properties[blocks[block_numbers[high]][low]] : &none;
}

uint32_t kl_utf8_lower(uint32_t code) { return code + (uint32_t)properties_of(code)->to_lower; }

uint32_t kl_utf8_upper(uint32_t code) { return code + (uint32_t)properties_of(code)->to_upper; }

bool kl_utf8_is(uint32_t code, unsigned classes) { return (properties_of(code)->classes & classes) != 0; }
