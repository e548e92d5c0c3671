/* The list of the engine's modules. */
#ifndef KL_ENGINE_MODULES_H
#define KL_ENGINE_MODULES_H

#include "storage/writer/module.h"

/* The initial value of engine->registry. Its list ends with NULL. */
extern const struct kl__engine_registry kl__all_modules;

/* Initializes the modules, and registers their jobs, timers and due tasks. Call it before the writer threads start. */
void kl__modules_init(struct kl_engine *e);

#endif
