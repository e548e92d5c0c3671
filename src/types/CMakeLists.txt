kl_library(types DEPS base os LIBS m)
