# topic.py
import json


class Topic:
    def __init__(self, led):
        self.led = led

    async def answer(self, request):
        asked = json.loads(request)
        if "append" in asked:
            return json.dumps(await self.append_once(asked["append"].encode())).encode()
        found = await self.led.read(asked["read"])
        messages = [[offset, record.decode()] for offset, record in found.records]
        return json.dumps([messages, found.next]).encode()

    async def append_once(self, message):
        for offset, record in self.led.appended_since(0):
            if record == message:
                await self.led.until_committed(offset + 1)
                return offset
        return await self.led.append([message])
