# The HTTP API for other containers, which call http://dolomedes:3002 with a token as their API key. To get one:
#   docker compose exec dolomedes dolomedes cluster token create --role write --data-dir /data/server
services:
  dolomedes:
    build: {context: .., dockerfile: deploy/Dockerfile}
    # Docker's default profile forbids Chromium's sandbox. To render pages, remove `--browser=none`, and set
    # `security_opt: [seccomp=unconfined]`.
    command: [serve, "--listen=0.0.0.0:3002", --data-dir=/data/server, --allow-http=dolomedes, --expire-after=24h, --browser=none]
    volumes: ["data:/data"]
    restart: unless-stopped
    stop_grace_period: 60s
volumes:
  data:
