// Writes with lib/pq and pgx. tests/stack/drivers.py describes the arguments and the output.
package main

import (
	"database/sql"
	"fmt"
	"os"
	"strings"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
)

func insertReceipt(pool *sql.DB, name string) error {
	tx, err := pool.Begin()
	if err != nil {
		return err
	}
	defer tx.Rollback()
	_, err = tx.Exec("INSERT INTO receipts (name, state) VALUES ($1, $2)", name, "paid")
	if err != nil {
		return err
	}
	return tx.Commit()
}

func writeReceipts(driver, route, url string) {
	// The test's PgBouncer has no TLS.
	if route == "pooled" {
		url += "?sslmode=disable"
		if driver == "pgx" {
			url += "&default_query_exec_mode=exec"
		}
	}
	pool, err := sql.Open(driver, url)
	if err != nil {
		panic(err)
	}
	for number := 0; ; number++ {
		name := fmt.Sprintf("%s/%s/%d", route, driver, number)
		if err := insertReceipt(pool, name); err != nil {
			fmt.Println("failed", name, err)
		} else {
			fmt.Println("written", name)
		}
		time.Sleep(500 * time.Millisecond)
	}
}

func main() {
	for _, argument := range os.Args[1:] {
		route, url, _ := strings.Cut(argument, "=")
		go writeReceipts("postgres", route, url)
		go writeReceipts("pgx", route, url)
	}
	select {}
}
