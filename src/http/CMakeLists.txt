# libcurl is loaded with dlopen at first use, so that an idle server does not map it. The build needs only its header.
kl_library(http DEPS os base LIBS ${KL_LLHTTP_DIR}/libllhttp.a OpenSSL::Crypto ${CMAKE_DL_LIBS})
target_include_directories(kl_http SYSTEM PRIVATE ${KL_LLHTTP_DIR} ${CURL_INCLUDE_DIRS})
