kl_library(pgwire DEPS engine sql copy types base)
