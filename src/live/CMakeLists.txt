kl_library(live DEPS engine sql catalog kv messages types os base)
