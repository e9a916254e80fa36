// Package drive has the checks and the concurrency that the test clients share.
package drive

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
)

const exitRetryable = 75

// Parallel calls work with each number below count, on this many goroutines.
func Parallel(count, goroutines int, work func(int)) {
	var group sync.WaitGroup
	for first := range goroutines {
		group.Go(func() {
			for number := first; number < count; number += goroutines {
				work(number)
			}
		})
	}
	group.Wait()
}

// Must ends the program after an error. Only a missed deadline is retryable.
func Must[T any](value T, err error) T {
	if errors.Is(err, context.DeadlineExceeded) {
		fmt.Fprintln(os.Stderr, "a call timed out")
		os.Exit(exitRetryable)
	}
	Require(err == nil, "%v", err)
	return value
}

// Require ends the program after a wrong result.
func Require(holds bool, format string, arguments ...any) {
	if !holds {
		fmt.Fprintln(os.Stderr, fmt.Sprintf(format, arguments...))
		os.Exit(1)
	}
}
