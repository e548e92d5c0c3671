# libcurl is loaded with dlopen at first use: an idle server must not pay for it. Only its header is needed here.
kl_library(web DEPS base LIBS ${CMAKE_DL_LIBS})
target_include_directories(kl_web SYSTEM PRIVATE ${CURL_INCLUDE_DIRS})
