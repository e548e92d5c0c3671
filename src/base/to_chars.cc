/* Wraps std::to_chars, because the C library cannot find the shortest digits of a floating-point number. */
#include <charconv>

extern "C" {
#include "base/float_text.h"
}

char *kl_base__to_chars(double v, bool is_single, int n, char out[KL_FLOAT_TEXT_BYTES]) {
    char *end = out + KL_FLOAT_TEXT_BYTES;
    const auto format = std::chars_format::scientific;
    if (n > 0) {
        return std::to_chars(out, end, v, format, n - 1).ptr;
    }
    return (is_single ? std::to_chars(out, end, (float)v, format) : std::to_chars(out, end, v, format)).ptr;
}
