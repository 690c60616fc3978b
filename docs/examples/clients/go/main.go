// A client of Redis for splitbrain's --client, on the library go-redis.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"

	"github.com/redis/go-redis/v9"
)

type object = map[string]any

func perform(r object) object {
	server := redis.NewClient(&redis.Options{Addr: fmt.Sprint(r["address"], ":6379"), MaxRetries: -1})
	defer server.Close()
	command, known := map[any][]any{"read": {"GET", r["key"]}, "write": {"SET", r["key"], r["value"]}}[r["f"]]
	if !known {
		return object{"id": r["id"], "type": "info", "error": "unknown function"}
	}
	reply := server.Do(context.Background(), command...)
	if err := reply.Err(); err != nil && err != redis.Nil { // it may have taken effect
		return object{"id": r["id"], "type": "info", "error": err.Error()}
	}
	if value, err := reply.Int(); err == nil {
		return object{"id": r["id"], "type": "ok", "value": value}
	}
	return object{"id": r["id"], "type": "ok"} // a write, or a missing key
}

func main() {
	fmt.Println(`{"functions": ["read", "write"]}`)
	requests := json.NewDecoder(os.Stdin)
	for r := (object{}); requests.Decode(&r) == nil; r = (object{}) {
		go func(r object) { json.NewEncoder(os.Stdout).Encode(perform(r)) }(r)
	}
}
