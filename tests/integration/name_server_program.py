"""Two nodes and `cluster-cli` that find each other by names; prints what they reach.

Run it where 127.0.0.1 and 127.0.0.2 are the name servers in /etc/resolv.conf. It serves
both, and the first one never answers. The names are one.test and two.test.
"""

import subprocess
import sys

import dns.message
import dns.rrset
import trio

from clusterkit import create_cluster

HOSTS = {"one.test.", "two.test."}


async def serve(sock):
    while True:
        data, where = await sock.recvfrom(2048)
        query = dns.message.from_wire(data)
        answer = dns.message.make_response(query)
        (question,) = query.question
        name = question.name.to_text()
        if name in HOSTS and question.rdtype == dns.rdatatype.A:
            answer.answer.append(dns.rrset.from_text(name, 60, "IN", "A", "127.0.0.1"))
        await sock.sendto(answer.to_wire(), where)


async def run_cli(*words):
    # The look-up outlasts a `--timeout` that leaves a busy machine time to answer.
    program = ["env", "RES_OPTIONS=timeout:3"]
    program += [
        sys.executable,
        "-m",
        "clusterkit",
        "-a",
        "a cookie for other machines",
        *words,
    ]
    done = await trio.run_process(program, capture_stdout=True, check=False)
    print("cli", done.returncode, done.stdout.decode().strip(), flush=True)


async def main():
    silent, answering = (trio.socket.socket(type=trio.socket.SOCK_DGRAM) for _ in "12")
    await silent.bind(("127.0.0.1", 53))
    await answering.bind(("127.0.0.2", 53))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve, answering)
        async with (
            create_cluster(
                "one", cookie="a cookie for other machines", advertise="one.test"
            ),
            create_cluster(
                "two",
                port=7023,
                cookie="a cookie for other machines",
                advertise="two.test",
                seeds=["one@one.test:7022"],
            ) as two,
        ):
            while len(two.ring.nodes()) < 2:
                await trio.sleep(0.01)
            print("ring", *sorted(node.id for node in two.ring.nodes()), flush=True)
            await run_cli("-H", "two.test", "-p", "7023", "--timeout", "2.5", "ping")
        nursery.cancel_scope.cancel()


assert subprocess.run(["ip", "link", "set", "lo", "up"], check=False).returncode == 0
trio.run(main)
