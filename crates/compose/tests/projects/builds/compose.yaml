services:
  web:
    build: { context: ., args: { TAG: v1, APP_SECRET: } }
  worker:
    build: { dockerfile_inline: "FROM code", additional_contexts: { code: "service:web" } }
  base:
    image: base:v1
    scale: 0
    build: { dockerfile_inline: "FROM base:v1" }
