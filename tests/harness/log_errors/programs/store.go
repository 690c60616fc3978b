package main

import (
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime/debug"
	"sync"
	"syscall"
	"time"
)

type Store struct{ entries []int }

func (s *Store) apply(i int) int { return s.entries[i] }
func (s *Store) commit(i int)    { log.Panicf("commit %d is out of range", i) }
func (s *Store) grow()           { s.entries = append(s.entries, 1) }

func main() {
	s := &Store{}
	switch os.Args[1] {
	case "index":
		s.apply(5)
	case "nil":
		(*Store)(nil).apply(0)
	case "logger":
		s.commit(17)
	case "again":
		defer func() { panic(recover()) }()
		s.apply(5)
	case "unlock":
		new(sync.Mutex).Unlock()
	case "signal":
		syscall.Kill(os.Getpid(), syscall.SIGTRAP)
		time.Sleep(time.Second)
	case "http":
		http.Get(httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { s.apply(5) })).URL)
	case "json":
		defer func() {
			slog.New(slog.NewJSONHandler(os.Stderr, nil)).Error("recovered", "error", fmt.Sprint(recover()), "stack", string(debug.Stack()))
		}()
		s.apply(5)
	case "logfmt":
		defer func() { slog.Error("recovered", "error", fmt.Sprint(recover()), "stack", string(debug.Stack())) }()
		s.apply(5)
	case "race":
		go s.grow()
		time.Sleep(time.Second / 10)
		s.grow()
	}
}
