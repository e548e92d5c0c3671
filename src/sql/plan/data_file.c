/* Determines the format of a data file from its name, and validates CSV delimiters. */
#include "sql/plan/plan.h"

static const struct {
    const char *text;
    enum kl_data_format format;
    char delimiter;
    bool lines;
} endings[] = {{".parquet", KL_DATA_PARQUET, 0, false}, {".csv", KL_DATA_CSV, ',', false},
    {".tsv", KL_DATA_CSV, '\t', false}, {".json", KL_DATA_JSON, 0, false}, {".jsonl", KL_DATA_JSON, 0, true},
    {".ndjson", KL_DATA_JSON, 0, true}};

static bool take_ending(struct kl_slice *name, const char *ending) {
    size_t n = strlen(ending);
    if (name->len <= n || strncasecmp(name->ptr + name->len - n, ending, n) != 0) {
        return false;
    }
    name->len -= n;
    return true;
}

bool kl_data_file_name(struct kl_slice path, struct kl_plan_file *ret) {
    const char *packed = "";
    if (take_ending(&path, ".gz")) {
        packed = ".gz";
    } else if (take_ending(&path, ".zst")) {
        packed = ".zst";
    }
    for (size_t i = 0; i < KL_LEN(endings); i++) {
        if (take_ending(&path, endings[i].text)) {
            ret->ending = endings[i].text;
            ret->packed = packed;
            ret->format = endings[i].format;
            ret->delimiter = endings[i].delimiter;
            ret->lines = endings[i].lines;
            return endings[i].format != KL_DATA_PARQUET || packed[0] == '\0';
        }
    }
    return false;
}

char kl_data_delimiter(struct kl_slice s) {
    bool ok = s.len == 1 && (s.ptr[0] == '\t' || (s.ptr[0] >= ' ' && s.ptr[0] < 0x7f)) && s.ptr[0] != '"';
    return ok ? s.ptr[0] : '\0';
}
