services:
  web:
    build: .
    restart: always
    environment: {WORDPRESS_DB_HOST: db, WORDPRESS_DB_NAME: blog, WORDPRESS_DB_USER: blog, WORDPRESS_DB_PASSWORD: "${DB_PASSWORD}"}
    depends_on: {db: {condition: service_healthy}}
    x-floe: {hostnames: [wordpress.example.com]}
  db:
    image: mariadb:11
    restart: always
    environment: {MARIADB_DATABASE: blog, MARIADB_USER: blog, MARIADB_PASSWORD: "${DB_PASSWORD}"}
    healthcheck: {test: mariadb-admin ping, start_period: 2m}
    volumes: [db:/var/lib/mysql]

volumes: {db: {}}
