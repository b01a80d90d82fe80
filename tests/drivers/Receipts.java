import com.zaxxer.hikari.HikariDataSource;
import java.net.URI;
import java.sql.SQLException;
import java.sql.Types;

/** Writes with JDBC and HikariCP. tests/stack/drivers.py describes the arguments and the output. */
public final class Receipts {
    static final String INSERT = "INSERT INTO receipts (name, state) VALUES (?, ?)";

    static void writeReceipts(String route, URI url) {
        var pool = new HikariDataSource();
        pool.setJdbcUrl("jdbc:postgresql://" + url.getHost() + ":" + url.getPort() + url.getPath()
            + (route.equals("pooled") ? "?prepareThreshold=0" : ""));
        pool.setUsername("app");
        pool.setPassword("secret");
        for (int number = 0; ; number++) {
            String name = route + "/jdbc/" + number;
            try (var session = pool.getConnection();
                    var insert = session.prepareStatement(INSERT)) {
                session.setAutoCommit(false);
                insert.setString(1, name);
                insert.setObject(2, "paid", Types.OTHER);
                insert.executeUpdate();
                session.commit();
                System.out.println("written " + name);
            } catch (SQLException error) {
                System.out.println("failed " + name + " " + error);
            }
            java.util.concurrent.locks.LockSupport.parkNanos(500_000_000);
        }
    }

    public static void main(String[] arguments) {
        for (String argument : arguments) {
            String[] parts = argument.split("=", 2);
            new Thread(() -> writeReceipts(parts[0], URI.create(parts[1]))).start();
        }
    }
}
