// Uses the chat with Supabase's Kotlin client. The arguments are the URL and the publishable key.
import io.github.jan.supabase.*
import io.github.jan.supabase.auth.*
import io.github.jan.supabase.auth.exception.AuthRestException
import io.github.jan.supabase.auth.providers.builtin.Email
import io.github.jan.supabase.exceptions.NotFoundRestException
import io.github.jan.supabase.logging.LogLevel
import io.github.jan.supabase.postgrest.*
import io.github.jan.supabase.postgrest.exception.PostgrestRestException
import io.github.jan.supabase.postgrest.query.*
import io.github.jan.supabase.postgrest.query.filter.FilterOperator
import io.github.jan.supabase.realtime.*
import io.github.jan.supabase.storage.*
import io.github.jan.supabase.storage.resumable.MemoryResumableCache
import java.net.URL
import kotlin.time.Duration.Companion.seconds
import kotlinx.coroutines.*
import kotlinx.coroutines.flow.*
import kotlinx.serialization.json.*

const val EMAIL = "ada@example.org"
const val PASSWORD = "Long-Enough-7!"

fun row(vararg fields: Pair<String, Any>) =
    JsonObject(fields.toMap().mapValues { (_, v) -> if (v is Number) JsonPrimitive(v) else JsonPrimitive("$v") })

fun JsonElement.text(vararg path: String) = path.fold(this) { at, key -> at.jsonObject[key]!! }.jsonPrimitive.content

suspend fun logIn(ada: Auth, ben: Auth) {
    ada.signUpWith(Email) { email = EMAIL; password = PASSWORD; data = row("name" to "Ada") }
    val user = ada.currentUserOrNull()!!
    println("signed up: ${user.email} ${user.userMetadata!!.text("name")}")
    try {
        ben.signInWith(Email) { email = EMAIL; password = "wrong" }
    } catch (error: AuthRestException) {
        println("wrong password: ${error.error}")
    }
    ben.signInAnonymously()
    ada.signOut()
    ada.signInWith(Email) { email = EMAIL; password = PASSWORD }
    val first = ada.currentSessionOrNull()!!
    ada.refreshCurrentSession()
    val isNew = first.refreshToken != ada.currentSessionOrNull()!!.refreshToken
    println("refreshed: $isNew ${ada.retrieveUserForCurrentSession().email}")
}

suspend fun useSharedTables(ada: SupabaseClient, ben: SupabaseClient, room: Int) {
    val messages = ada.from("messages")
    val rows = listOf("one", "two").map { row("room" to room, "body" to it) }
    println("inserted: ${messages.insert(rows) { select() }.decodeList<JsonObject>().size}")
    messages.update(row("body" to "edited")) { filter { eq("body", "two") } }
    val newest = messages.select(Columns.raw("*, profiles(name), rooms(title)")) {
        order("id", Order.DESCENDING)
        limit(1)
        single()
    }.decodeAs<JsonObject>()
    println("embedded: ${newest.text("body")} ${newest.text("profiles", "name")} ${newest.text("rooms", "title")}")
    messages.delete { filter { isIn("body", listOf("one", "a,b")) } }
    println("after deletion: ${messages.select { count(Count.EXACT) }.countOrNull()}")
    try {
        ben.from("messages").insert(rows)
    } catch (error: PostgrestRestException) {
        println("nonmember: ${ben.from("messages").select().decodeList<JsonObject>().size} ${error.code}")
    }
}

suspend fun usePrivateTables(ada: SupabaseClient, ben: SupabaseClient) {
    ada.from("folders").insert(row("id" to 1, "title" to "letters"))
    for (body in listOf("first", "second")) {
        ada.from("drafts").upsert(row("id" to 1, "folder" to 1, "body" to body))
    }
    val folder = ada.from("folders").select(Columns.raw("title, drafts(body)")).decodeSingle<JsonObject>()
    val counts = listOf(ada, ben).map { it.postgrest.rpc("count_drafts").decodeAs<Int>() }.joinToString(" ")
    println("drafts: ${folder.text("title")} ${folder["drafts"]!!.jsonArray[0].text("body")} $counts")
}

suspend fun receiveChanges(ada: SupabaseClient, room: Int) = withTimeout(30.seconds) {
    val channel = ada.channel("room")
    val flow = channel.postgresChangeFlow<PostgresAction>("public") {
        table = "messages"
        filter("room", FilterOperator.EQ, room)
    }
    val actions = async { flow.take(3).toList() }
    channel.subscribe(blockUntilSubscribed = true)
    val messages = ada.from("messages")
    messages.insert(row("id" to 100, "room" to room, "body" to "live"))
    messages.update(row("body" to "changed")) { filter { eq("id", 100) } }
    messages.delete { filter { eq("id", 100) } }
    val changes = actions.await().joinToString {
        when (it) {
            is PostgresAction.Insert -> "INSERT ${it.record.text("body")}"
            is PostgresAction.Update -> "UPDATE ${it.record.text("body")}"
            is PostgresAction.Delete -> "DELETE ${it.oldRecord.text("id")}"
            else -> "$it"
        }
    }
    println("changes: $changes")
}

suspend fun storeFiles(ada: SupabaseClient, ben: SupabaseClient, room: Int) {
    val files = ada.storage["files"]
    val path = "$room/note.txt"
    files.upload(path, "first".toByteArray())
    files.upload(path, "second".toByteArray()) { upsert = true }
    val signed = URL(files.createSignedUrl(path, 60.seconds)).readText()
    println("file: ${files.list("$room").single().name} ${String(files.downloadAuthenticated(path))} $signed")
    try {
        ben.storage["files"].downloadAuthenticated(path)
    } catch (error: NotFoundRestException) {
        println("nonmember's download: 404")
    }
    files.delete(path)
    println("after removal: ${files.list("$room").size}")
}

fun main(args: Array<String>) = runBlocking {
    val (ada, ben) = List(2) {
        createSupabaseClient(args[0], args[1]) {
            defaultLogLevel = LogLevel.NONE
            install(Auth) { minimalConfig() }
            install(Postgrest)
            install(Realtime)
            install(Storage) { resumable { cache = MemoryResumableCache() } }
        }
    }
    logIn(ada.auth, ben.auth)
    val room = ada.postgrest.rpc("open_room", row("wanted" to "lobby")).decodeAs<Int>()
    useSharedTables(ada, ben, room)
    usePrivateTables(ada, ben)
    receiveChanges(ada, room)
    storeFiles(ada, ben, room)
    ada.close()
    ben.close()
}
