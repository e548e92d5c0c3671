"""Uses a private channel with Supabase's Python client. The arguments are the publishable key and two servers' URLs."""

import asyncio
import sys

from supabase import acreate_client


async def enter(client):
    """Joins the room. Returns the channel, its state, and a queue of its broadcasts."""
    states, messages = asyncio.Queue(), asyncio.Queue()
    await client.realtime.set_auth((await client.auth.get_session()).access_token)
    channel = client.channel("lobby", {"config": {"private": True}})
    for event in ("typing", "INSERT"):
        channel.on_broadcast(event, messages.put_nowait)
    channel.on_presence_join(lambda key, old, new: messages.put_nowait(new))
    await channel.subscribe(lambda state, _: states.put_nowait(state))
    return channel, (await states.get()).value, messages


async def main(key, first, second):
    ada, ben, eve = [await acreate_client(url, key) for url in (first, second, second)]
    for client in (ada, ben, eve):
        await client.auth.sign_in_anonymously()
    for client in (ada, ben):
        await client.rpc("enter_lobby").execute()

    (adas, adas_state, _), (_, bens_state, heard), (_, eves_state, _) = [await enter(c) for c in (ada, ben, eve)]
    print("joins:", adas_state, bens_state, eves_state)
    await adas.track({"device": "phone"})
    print("presence:", (await heard.get())[0]["device"])
    await adas.send_broadcast("typing", {"name": "Ada"})
    print("broadcast:", (await heard.get())["payload"]["name"])
    await eve.table("posts").insert({"id": 1, "room": "lobby"}).execute()
    change = (await heard.get())["payload"]
    print("change:", change["operation"], change["table"], change["record"]["id"])
    for client in (ada, ben, eve):
        await client.remove_all_channels()


asyncio.run(asyncio.wait_for(main(*sys.argv[1:]), 60))
