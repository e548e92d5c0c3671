"""Uses the chat with Supabase's Python client. The arguments are the URL and the publishable key."""

import asyncio
import sys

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
        print("stranger:", len(await data_of(ben.table("messages").select("*"))), error.code)


async def use_private_tables(ada, ben):
    await ada.table("folders").insert({"id": 1, "title": "letters"}).execute()
    for body in ("first", "second"):
        await ada.table("drafts").upsert({"id": 1, "folder": 1, "body": body}).execute()
    [folder] = await data_of(ada.table("folders").select("title, drafts(body)"))
    counts = [await data_of(client.rpc("count_drafts")) for client in (ada, ben)]
    print("drafts:", folder["title"], folder["drafts"][0]["body"], *counts)


async def main():
    ada, ben = [await acreate_client(*sys.argv[1:]) for _ in range(2)]
    await log_in(ada, ben)
    room = await data_of(ada.rpc("open_room", {"wanted": "lobby"}))
    await use_shared_tables(ada, ben, room)
    await use_private_tables(ada, ben)


asyncio.run(main())
