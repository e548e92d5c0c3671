kl_library(object_store DEPS http crypto os base LIBS OpenSSL::Crypto)
