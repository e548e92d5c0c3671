kl_library(system DEPS modules)
