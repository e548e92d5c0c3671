/* Determines the format of a data file from its name, and validates CSV delimiters. */
#include "sql/plan/plan.h"

static const struct {
    const char *text;
    enum kl_data_format format;
    char delimiter;
    bool lines;
} extensions[] = {{".parquet", KL_DATA_PARQUET, 0, false}, {".csv", KL_DATA_CSV, ',', false},
    {".tsv", KL_DATA_CSV, '\t', false}, {".json", KL_DATA_JSON, 0, false}, {".jsonl", KL_DATA_JSON, 0, true},
    {".ndjson", KL_DATA_JSON, 0, true}};

static bool strip_extension(struct kl_slice *name, const char *extension) {
    size_t n = strlen(extension);
    if (name->len <= n || strncasecmp(name->ptr + name->len - n, extension, n) != 0) {
        return false;
    }
    name->len -= n;
    return true;
}

bool kl_data_file_parse_name(struct kl_slice path, struct kl_plan_file *ret) {
    const char *compression_suffix = "";
    if (strip_extension(&path, ".gz")) {
        compression_suffix = ".gz";
    } else if (strip_extension(&path, ".zst")) {
        compression_suffix = ".zst";
    }
    for (size_t i = 0; i < KL_LEN(extensions); i++) {
        if (strip_extension(&path, extensions[i].text)) {
            ret->extension = extensions[i].text;
            ret->compression_suffix = compression_suffix;
            ret->format = extensions[i].format;
            ret->delimiter = extensions[i].delimiter;
            ret->lines = extensions[i].lines;
            return extensions[i].format != KL_DATA_PARQUET || compression_suffix[0] == '\0';
        }
    }
    return false;
}

char kl_data_delimiter(struct kl_slice s) {
    bool ok = s.len == 1 && (s.ptr[0] == '\t' || (s.ptr[0] >= ' ' && s.ptr[0] < 0x7f)) && s.ptr[0] != '"';
    return ok ? s.ptr[0] : '\0';
}
