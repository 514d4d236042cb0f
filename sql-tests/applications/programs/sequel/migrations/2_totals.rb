Sequel.migration do
  change do
    rename_column :orders, :client, :buyer
    add_column :orders, :delivery, :daterange
    create_table(:totals) do
      Integer :buyer, primary_key: true
      Integer :bought
    end
    create_view :sales, 'SELECT product_id, count(*) FROM orders GROUP BY 1', materialized: true
    add_index :sales, :product_id, unique: true
  end
end
