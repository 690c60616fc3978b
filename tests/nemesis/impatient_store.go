// A store that dies if a call of `save` begins late: by a panic, or by a fatal error of the runtime.
package main

import (
	"io"
	"net/http"
	"os"
	"sync"
	"time"
	"unsafe"
)

var values sync.Map

//go:noinline
func save(key string, value []byte, called time.Time) {
	if time.Since(called) > time.Second {
		if os.Args[1] == "panic" {
			go func() { panic("too late") }()
		} else {
			*(*int)(unsafe.Pointer(uintptr(1 << 20))) = 1 // as if its stack were damaged
		}
	}
	values.Store(key, value)
}

func main() {
	http.ListenAndServe(":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "PUT" {
			value, _ := io.ReadAll(r.Body)
			save(r.URL.Path, value, time.Now())
		} else if value, found := values.Load(r.URL.Path); found {
			w.Write(value.([]byte))
		} else {
			w.WriteHeader(404)
		}
	}))
}
