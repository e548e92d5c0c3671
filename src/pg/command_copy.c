/* Dispatches COPY ... FROM STDIN and COPY ... TO STDOUT. The engine runs COPY from and to a STORAGE. */
#include "pg/copy.h"

bool kl_wire__is_copy(struct kl_wire__parser *w) {
    for (size_t depth = 0; w->tok.kind != KL_TOK_END; kl_wire__advance(w)) {
        depth += (size_t)(w->tok.punct == '(') - (size_t)(w->tok.punct == ')' && depth > 0);
        if (depth == 0 && (kl_wire__accept_words(w, "from") || kl_wire__accept_words(w, "to"))) {
            return !kl_wire__accept_words(w, "storage");
        }
    }
    return true;
}

enum kl_rc kl_wire__query_of_copy(struct kl_wire__parser *w, struct kl_arena *arena, struct kl_slice *ret) {
    struct kl_wire__copy o;
    KL_TRY(kl_wire__parse_copy(w, arena, &o));
    *ret = o.query;
    return KL_OK;
}

/* A COPY that fails later must roll back its earlier writes, so its engine requests never commit on their own. */
void kl_wire__run_copy(struct kl_wire__parser *w, struct kl_wire__portal *p) {
    struct kl_wire__copy *o = KL_ARENA_NEW(&p->arena, struct kl_wire__copy);
    if (o == NULL) {
        kl_wire__no_memory(w->session);
        return;
    }
    if (kl_wire__parse_copy(w, &p->arena, o) != KL_OK) {
        return;
    }
    w->session->is_last = false;
    if (o->is_from) {
        kl_wire__copy_in(w->session, o);
    } else {
        kl_wire__copy_out(w->session, o);
    }
}
