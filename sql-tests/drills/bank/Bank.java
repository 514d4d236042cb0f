// The client of drills/drivers for pgJDBC. Arguments: the port and the number of rounds.

import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;

public class Bank {
    interface Work {
        void run() throws SQLException;
    }

    static void attempt(Connection db, String kind, Work work) throws SQLException {
        db.setAutoCommit(kind.equals("lone"));
        try {
            work.run();
            System.out.println(kind + " ok");
        } catch (SQLException error) {
            System.out.println(kind + " " + error.getSQLState());
            if (!db.getAutoCommit()) db.rollback();
        }
    }

    static PreparedStatement with(PreparedStatement statement, int... values) throws SQLException {
        for (int at = 0; at < values.length; at++) statement.setInt(at + 1, values[at]);
        return statement;
    }

    public static void main(String[] args) throws SQLException {
        Connection db = DriverManager.getConnection("jdbc:postgresql://127.0.0.1:" + args[0] + "/defaultdb?user=root");
        var deposit = db.prepareStatement("UPDATE account SET balance = balance + 1 WHERE number = ?");
        var move = db.prepareStatement("UPDATE account SET balance = balance + ?, moves = moves + 1 WHERE number = ?");
        var all = db.prepareStatement("SELECT id FROM account ORDER BY id");
        all.setFetchSize(3);
        db.createStatement().execute("CALL await_others()");
        for (int round = 0; round < Integer.parseInt(args[1]); round++) {
            int number = round % 3;
            attempt(db, "lone", () -> with(deposit, number).executeUpdate());
            attempt(db, "batch", () -> {
                with(move, -5, number).addBatch();
                with(move, 5, number + 1).addBatch();
                move.executeBatch();
                db.commit();
            });
            attempt(db, "cursor", () -> {
                int count = 0;
                for (ResultSet rows = all.executeQuery(); rows.next(); count++) {
                    if (count == 1) with(move, 0, number).executeUpdate();
                }
                if (count != 10) throw new IllegalStateException("the cursor has given " + count + " rows");
                db.commit();
            });
        }
    }
}
