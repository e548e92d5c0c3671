kl_library(pg DEPS engine sql types base)
