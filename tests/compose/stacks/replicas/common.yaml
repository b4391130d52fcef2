services:
  notes:
    image: notes:1
    restart: always
    environment: [APP_SECRET]
