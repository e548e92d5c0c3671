# librdkafka is loaded with dlopen at first use. The build needs only its header.
kl_library(connector DEPS topic auth catalog store copy blob fetch os base LIBS OpenSSL::Crypto xxhash ${CMAKE_DL_LIBS})
