services:
  app:
    build: {context: app, additional_contexts: {base: "service:base"}}
  base: {build: base, scale: 0}
