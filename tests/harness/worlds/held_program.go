// A program whose goroutines are held. It collects garbage all the time, and prints its progress.
// With the argument "stress", it also checks arguments in registers and on stacks that grow and move.
package main

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync/atomic"
	"time"
)

type Counter struct{ steps int64 }

//go:noinline
func (counter *Counter) Step() {
	atomic.AddInt64(&counter.steps, 1)
	time.Sleep(time.Millisecond)
}

//go:noinline
func check(heap *[8]int, stack *int, real float64, text string, wide [5]int, depth int) {
	n := *stack
	if heap[3] != n || real != float64(n) || text != strconv.Itoa(n) || wide[4] != n {
		panic("an argument changed")
	}
	if next := n + 1; depth > 0 {
		check(allocate(next), &next, float64(next), strconv.Itoa(next), [5]int{4: next}, depth-1)
	} else if large(allocate(n), n%1000) != n {
		panic("an argument of a large frame changed")
	}
}

//go:noinline
func allocate[T any](value T) *[8]T { return &[8]T{3: value} }

//go:noinline
func large(heap *[8]int, index int) int {
	var frame [1000]int
	frame[index] = heap[3]
	runtime.Gosched()
	return frame[index] + frame[(index+1)%1000]
}

//go:noinline
func stress() {
	done := make(chan bool)
	for round := 1000; ; round++ {
		go func(n int) {
			if n%7 == 0 {
				runtime.LockOSThread()
				defer runtime.UnlockOSThread()
			}
			check(allocate(n), &n, float64(n), strconv.Itoa(n), [5]int{4: n}, n%60)
			done <- true
		}(round)
		<-done
		time.Sleep(2 * time.Millisecond)
	}
}

func main() {
	for i := 0; i < 8 && len(os.Args) > 1; i++ {
		go stress()
	}
	var counter Counter
	go func() {
		for {
			counter.Step()
		}
	}()
	for {
		runtime.GC()
		fmt.Println(atomic.LoadInt64(&counter.steps), time.Now().Unix())
		time.Sleep(time.Millisecond)
	}
}
