kl_library(pg DEPS engine sql copy types base)
