# ask.py
import asyncio
import sys
from base64 import b64decode

from incumbent.errors import NotOwner
from incumbent.recipes import KeyRouter


async def main():
    router = KeyRouter(["127.0.0.1:7001", "127.0.0.1:7002"])
    for key in sys.argv[1:]:

        async def request(address, epoch):
            host, port = address.split(":")
            async with asyncio.timeout(1):
                reader, writer = await asyncio.open_connection(host, int(port))
                writer.write(f"{epoch} {key}\n".encode())
                answer = (await reader.read()).decode()
            writer.close()
            if not answer:
                raise ConnectionResetError(address)
            if answer.startswith("view "):
                raise NotOwner(key.encode(), address, epoch, view=b64decode(answer[5:]))
            return answer

        print(f"{key}: {await router.ask(key.encode(), request)}")


asyncio.run(main())
