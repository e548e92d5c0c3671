"""Uses the chat with Supabase's Python client. The arguments are the URL and the publishable key."""

import asyncio
import sys
from urllib.request import urlopen

from storage3.exceptions import StorageApiError
from supabase import AuthApiError, PostgrestAPIError, acreate_client

LOGIN = {"email": "ada@example.org", "password": "Long-Enough-7!"}


async def log_in(ada, ben):
    user = (await ada.auth.sign_up({**LOGIN, "options": {"data": {"name": "Ada"}}})).user
    print("signed up:", user.email, user.user_metadata["name"])
    try:
        await ben.auth.sign_in_with_password({**LOGIN, "password": "wrong"})
    except AuthApiError as error:
        print("wrong password:", error.code)
    await ben.auth.sign_in_anonymously()
    await ada.auth.sign_out()
    first = (await ada.auth.sign_in_with_password(LOGIN)).session
    second = (await ada.auth.refresh_session()).session
    is_new = first.refresh_token != second.refresh_token
    print("refreshed:", str(is_new).lower(), (await ada.auth.get_user()).user.email)


async def data_of(query):
    return (await query.execute()).data


async def use_shared_tables(ada, ben, room):
    messages = ada.table("messages")
    rows = [{"room": room, "body": body} for body in ("one", "two")]
    print("inserted:", len(await data_of(messages.insert(rows))))
    await messages.update({"body": "edited"}).eq("body", "two").execute()
    newest = await data_of(messages.select("*, profiles(name), rooms(title)").order("id", desc=True).limit(1).single())
    print("embedded:", newest["body"], newest["profiles"]["name"], newest["rooms"]["title"])
    await messages.delete().in_("body", ["one", "a,b"]).execute()
    print("after deletion:", (await messages.select("*", count="exact").execute()).count)
    try:
        await ben.table("messages").insert(rows).execute()
    except PostgrestAPIError as error:
        print("nonmember:", len(await data_of(ben.table("messages").select("*"))), error.code)


async def use_private_tables(ada, ben):
    await ada.table("folders").insert({"id": 1, "title": "letters"}).execute()
    for body in ("first", "second"):
        await ada.table("drafts").upsert({"id": 1, "folder": 1, "body": body}).execute()
    [folder] = await data_of(ada.table("folders").select("title, drafts(body)"))
    counts = [await data_of(client.rpc("count_drafts")) for client in (ada, ben)]
    print("drafts:", folder["title"], folder["drafts"][0]["body"], *counts)


async def receive_changes(ada, room):
    events = asyncio.Queue()
    channel = ada.channel("room")
    channel.on_postgres_changes("*", events.put_nowait, table="messages", schema="public", filter=f"room=eq.{room}")
    await channel.subscribe(lambda state, _: events.put_nowait(state))
    assert await events.get() == "SUBSCRIBED"
    messages = ada.table("messages")
    await messages.insert({"id": 100, "room": room, "body": "live"}).execute()
    await messages.update({"body": "changed"}).eq("id", 100).execute()
    await messages.delete().eq("id", 100).execute()
    changes = []
    for _ in range(3):
        change = (await events.get())["data"]
        value = change["old_record"]["id"] if change["type"] == "DELETE" else change["record"]["body"]
        changes.append(f"{change['type'].value} {value}")
    print("changes:", ", ".join(changes))
    await ada.remove_all_channels()


async def store_files(ada, ben, room):
    files, path = ada.storage.from_("files"), f"{room}/note.txt"
    await files.upload(path, b"first")
    await files.upload(path, b"second", {"upsert": "true"})
    [entry] = await files.list(str(room))
    signed = urlopen((await files.create_signed_url(path, 60))["signedURL"])
    print("file:", entry["name"], (await files.download(path)).decode(), signed.read().decode())
    try:
        await ben.storage.from_("files").download(path)
    except StorageApiError as error:
        print("nonmember's download:", error.status)
    await files.remove([path])
    print("after removal:", len(await files.list(str(room))))


async def main():
    ada, ben = [await acreate_client(*sys.argv[1:]) for _ in range(2)]
    await log_in(ada, ben)
    room = await data_of(ada.rpc("open_room", {"wanted": "lobby"}))
    await use_shared_tables(ada, ben, room)
    await use_private_tables(ada, ben)
    await asyncio.wait_for(receive_changes(ada, room), 30)
    await store_files(ada, ben, room)


asyncio.run(main())
