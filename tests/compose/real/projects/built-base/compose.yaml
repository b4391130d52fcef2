services:
  app: {build: app, depends_on: [base]}
  base: {build: base, image: shop-base}
