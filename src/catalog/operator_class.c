/* The operator classes of indexes, and the types that they accept (index.h). Any thread. */
#include "catalog/index.h"

const struct kl_operator_class kl_operator_classes[] = {
    {"", KL_USING_BTREE, KL_OPERAND_SCALAR, true, 0},
    {"text_pattern_ops", KL_USING_BTREE, KL_OPERAND_TEXT, false, 0},
    {"varchar_pattern_ops", KL_USING_BTREE, KL_OPERAND_TEXT, false, 0},
    {"bpchar_pattern_ops", KL_USING_BTREE, KL_OPERAND_TEXT, false, 0},
    {"jsonb_ops", KL_USING_GIN, KL_OPERAND_JSON, true, 0},
    {"jsonb_path_ops", KL_USING_GIN, KL_OPERAND_JSON, false, 0},
    {"array_ops", KL_USING_GIN, KL_OPERAND_ARRAY, true, 0},
    {"tsvector_ops", KL_USING_GIN, KL_OPERAND_TSVECTOR, true, 0},
    {"gin_trgm_ops", KL_USING_GIN, KL_OPERAND_TEXT, false, 0},
    {"tsvector_ops", KL_USING_GIST, KL_OPERAND_TSVECTOR, true, 0},
    {"gist_trgm_ops", KL_USING_GIST, KL_OPERAND_TEXT, false, 0},
    {"vector_cosine_ops", KL_USING_HNSW, KL_OPERAND_VECTOR, false, KL_METRIC_COSINE},
    {"vector_l2_ops", KL_USING_HNSW, KL_OPERAND_VECTOR, false, KL_METRIC_L2},
    {"vector_ip_ops", KL_USING_HNSW, KL_OPERAND_VECTOR, false, KL_METRIC_DOT},
    {"vector_l2_ops", KL_USING_IVFFLAT, KL_OPERAND_VECTOR, true, KL_METRIC_L2},
    {"vector_cosine_ops", KL_USING_IVFFLAT, KL_OPERAND_VECTOR, false, KL_METRIC_COSINE},
    {"vector_ip_ops", KL_USING_IVFFLAT, KL_OPERAND_VECTOR, false, KL_METRIC_DOT},
};

enum kl_operand kl_operand_of(struct kl_type t) {
    switch (t.id) {
    case KL_T_TEXT:
        return KL_OPERAND_TEXT;
    case KL_T_JSON:
        return KL_OPERAND_JSON;
    case KL_T_ARRAY:
        return KL_OPERAND_ARRAY;
    case KL_T_TSVECTOR:
        return KL_OPERAND_TSVECTOR;
    case KL_T_EMBEDDING:
        return KL_OPERAND_VECTOR;
    default:
        return KL_OPERAND_SCALAR;
    }
}

enum kl_rc kl_index_check_operand(const struct kl_index *x, size_t i, struct kl_type type, struct kl_err *err) {
    const struct kl_operator_class *k = &kl_operator_classes[x->declared->parts[i].operator_class];
    if (k->operand == kl_operand_of(type)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_TYPE, "operator class \"%s\" does not accept data type %s", k->name, kl_type_ops(type.id)->name);
    kl_err_hint(err, "Drop the index before changing the type of its column.");
    return KL_E_TYPE;
}

const char *kl_operator_class_extension(unsigned operator_class) {
    const struct kl_operator_class *k = &kl_operator_classes[operator_class];
    if (k->operand == KL_OPERAND_VECTOR) {
        return "vector";
    }
    return k->operand == KL_OPERAND_TEXT && k->method != KL_USING_BTREE ? "pg_trgm" : NULL;
}
