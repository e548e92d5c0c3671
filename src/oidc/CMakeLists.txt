kl_library(oidc DEPS auth web os base LIBS OpenSSL::Crypto)
