kl_library(http DEPS base LIBS ${KL_LLHTTP_DIR}/libllhttp.a)
target_include_directories(kl_http SYSTEM PRIVATE ${KL_LLHTTP_DIR})
install(FILES ${KL_LLHTTP_DIR}/copyright DESTINATION share/doc/kalamdb RENAME llhttp-copyright)
