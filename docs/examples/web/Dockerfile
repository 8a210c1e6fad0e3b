# One image for the hosts and the web process of the chat. compose.yaml builds it, with
# the checkout of clusterkit as its context.
FROM python:3.13-slim

RUN --mount=type=bind,target=/checkout \
    pip install --no-cache-dir "/checkout[postgres,web]" fastapi uvicorn

RUN useradd --uid 1000 --create-home chat && install -d -o chat -m 700 /state
USER 1000
ENV PYTHONUNBUFFERED=1 XDG_STATE_HOME=/state

WORKDIR /app
COPY docs/examples/web/chat.py docs/examples/web/chat.html ./

CMD ["uvicorn", "chat:app", "--host", "0.0.0.0", "--port", "8000", "--timeout-graceful-shutdown", "5"]
