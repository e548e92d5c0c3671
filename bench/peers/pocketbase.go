// The chat on PocketBase, which is used as a Go framework with its default SQLite driver.
//
// PocketBase tests the rule of a collection for each of its subscribers. The rooms are a field of the user, so that
// this rule needs no join. With MODE=publisher, a hook avoids those tests: it publishes each new message under the
// topic of its room, to the members who have subscribed to that topic.
package main

import (
	"encoding/json"
	"log"
	"os"
	"strings"

	"github.com/pocketbase/pocketbase"
	"github.com/pocketbase/pocketbase/apis"
	"github.com/pocketbase/pocketbase/core"
	"github.com/pocketbase/pocketbase/tools/subscriptions"
	"github.com/pocketbase/pocketbase/tools/types"
)

const member = `@request.auth.rooms ~ room`

// The contents of the file `data.json`.
type data struct {
	Members  []struct{ User, Room string }
	Messages []struct {
		N                  int
		Room, Sender, Body string
	}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// Creates the collections, the users and the old messages, and writes each user's token to `tokens.json`.
func prepare(app core.App) error {
	var initial data
	text, err := os.ReadFile("data.json")
	must(err)
	must(json.Unmarshal(text, &initial))

	app.Settings().Logs.MaxDays = 0 // no log of requests, as in the other servers
	must(app.Save(app.Settings()))

	users, err := app.FindCollectionByNameOrId("users")
	must(err)
	users.UpdateRule = nil
	users.Fields.Add(&core.TextField{Name: "rooms"})
	users.Fields.GetByName("password").(*core.PasswordField).Cost = 4
	must(app.Save(users))

	messages := core.NewBaseCollection("messages")
	messages.Fields.Add(&core.NumberField{Name: "n"}, &core.TextField{Name: "room", Required: true},
		&core.TextField{Name: "sender"}, &core.TextField{Name: "body"})
	messages.AddIndex("newest", false, "room, n", "")
	messages.ListRule = types.Pointer(member)
	messages.CreateRule = types.Pointer(member + " && sender = @request.auth.name")
	must(app.Save(messages))

	tokens := map[string]string{}
	for _, m := range initial.Members {
		user := core.NewRecord(users)
		user.Load(map[string]any{"name": m.User, "rooms": m.Room})
		user.SetEmail(m.User + "@example.org")
		user.SetPassword("password-of-" + m.User)
		must(app.Save(user))
		tokens[m.User], err = user.NewAuthToken()
		must(err)
	}
	for _, old := range initial.Messages {
		message := core.NewRecord(messages)
		message.Load(map[string]any{"n": old.N, "room": old.Room, "sender": old.Sender, "body": old.Body})
		must(app.Save(message))
	}
	text, _ = json.Marshal(tokens)
	return os.WriteFile("tokens.json", text, 0o600)
}

func publish(e *core.RecordEvent) error {
	room := e.Record.GetString("room")
	text, _ := json.Marshal(map[string]any{"action": "create", "record": e.Record})
	message := subscriptions.Message{Name: "room/" + room, Data: text}
	for _, client := range e.App.SubscriptionsBroker().Clients() {
		if !client.HasSubscription(message.Name) {
			continue
		}
		user, _ := client.Get(apis.RealtimeClientAuthKey).(*core.Record)
		if user != nil && strings.Contains(user.GetString("rooms"), room) {
			client.Send(message)
		}
	}
	return e.Next()
}

func main() {
	app := pocketbase.NewWithConfig(pocketbase.Config{HideStartBanner: true})
	app.OnServe().BindFunc(func(e *core.ServeEvent) error {
		e.InstallerFunc = nil // it would open a browser
		must(e.App.RunInTransaction(prepare))
		if os.Getenv("MODE") == "publisher" {
			e.App.OnRecordAfterCreateSuccess("messages").BindFunc(publish)
		}
		return e.Next()
	})
	must(app.Start())
}
