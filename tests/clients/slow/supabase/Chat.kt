// Uses the chat with Supabase's Kotlin client. The arguments are the URL and the publishable key.
import io.github.jan.supabase.*
import io.github.jan.supabase.auth.*
import io.github.jan.supabase.auth.exception.AuthRestException
import io.github.jan.supabase.auth.providers.builtin.Email
import io.github.jan.supabase.logging.LogLevel
import io.github.jan.supabase.postgrest.*
import io.github.jan.supabase.postgrest.exception.PostgrestRestException
import io.github.jan.supabase.postgrest.query.*
import kotlinx.coroutines.*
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
        println("stranger: ${ben.from("messages").select().decodeList<JsonObject>().size} ${error.code}")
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

fun main(args: Array<String>) = runBlocking {
    val (ada, ben) = List(2) {
        createSupabaseClient(args[0], args[1]) {
            defaultLogLevel = LogLevel.NONE
            install(Auth) { minimalConfig() }
            install(Postgrest)
        }
    }
    logIn(ada.auth, ben.auth)
    val room = ada.postgrest.rpc("open_room", row("wanted" to "lobby")).decodeAs<Int>()
    useSharedTables(ada, ben, room)
    usePrivateTables(ada, ben)
    ada.close()
    ben.close()
}
